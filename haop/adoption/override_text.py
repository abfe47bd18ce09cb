"""Changes single values in the text of `templates/endpoint/override.yaml.j2`, and keeps the user's edits. Pure."""

import json
import re
from collections.abc import Sequence

from haop.model import extends
from haop.project import CONFIG
from haop.project.rendering import FILES_VOLUME

BEGIN, END = "# >>> haop adopt", "# <<< haop adopt"
NETWORK = "haop-cluster"

_UNUSED = "x-haop-"  # Compose ignores keys that begin with x-
_HEADING = re.compile(rf"\A{BEGIN}(\r?\n)(?:#.*\n){{2}}")
_PROJECT = re.compile(r'(?<=&adopted )"[^"]*"')
_CLUSTER = re.compile(rf"(?<={NETWORK}: \{{ name: )[^,]+")
_VOLUMES = re.compile(r'(?<=volumes: )\["haop-empty:.*"\]')
_NETWORKS = re.compile(rf"(?<=networks: \[).*{NETWORK}")
_NETWORKS_KEY = re.compile(rf"(?m)^( *)(?:{_UNUSED})?(?=networks:)")
_DISABLED_BY_0_3 = re.compile(rf"(?m)^( *)# (?=(?:networks:(?: \[.*{NETWORK}\])?|{NETWORK}: .*)\r?$)")
_FILES_VOLUME = re.compile(rf"(?m)^  {FILES_VOLUME}: .*\n")
_EMPTY_VOLUME = re.compile(r"(?m)^  haop-empty: \{\}(\r?\n)")


def heading(folder: str, service: str, *, over_hosts: bool = False) -> str:
    """The begin marker, and two comments that are only for people."""
    undo = "haop move --back; haop adopt --undo" if over_hosts else "haop adopt --undo"
    return (
        f"{BEGIN}\n"
        f"# The database runs in the cluster of {folder}/{CONFIG}, and the service {service} leads to its primary.\n"
        f"# To get the single container back: {undo}\n"
    )


def with_folder(text: str, folder: str, service: str) -> str:
    """For the haop project in that folder, with a heading that fits."""
    new = heading(folder, service, over_hosts=is_for_hosts(text))
    text = _HEADING.sub(lambda old: new.replace("\n", old[1]), text)
    return extends.with_folder(text, folder)


def with_project(text: str, name: str) -> str:
    """For the Compose project of that name."""
    return _PROJECT.sub(lambda _: json.dumps(name), text)


def with_cluster(text: str, name: str) -> str:
    """On the network of that cluster."""
    return _CLUSTER.sub(name, text)


def with_mounts(text: str, targets: Sequence[str]) -> str:
    """With the empty volume at these mount points."""
    mounts = [f"haop-empty:{target}" for target in targets]
    return _VOLUMES.sub(lambda _: json.dumps(mounts), text)


def with_networks(text: str, *, on_default: bool) -> str:
    """With or without the default network of the Compose project."""
    return _NETWORKS.sub(f"default, {NETWORK}" if on_default else NETWORK, text)


def for_one_machine(text: str) -> str:
    """The service is on the cluster's network, and mounts its files from this machine."""
    text = _DISABLED_BY_0_3.sub(r"\1", text)
    text = _NETWORKS_KEY.sub(r"\1", text)
    return _FILES_VOLUME.sub("", text)


def for_hosts(text: str, files_volume: str) -> str:
    """The service has its files in that volume. The networks stay in the text, unused, for a move back."""
    text = _NETWORKS_KEY.sub(rf"\1{_UNUSED}", for_one_machine(text))
    volume = f"  {FILES_VOLUME}: {{ name: {files_volume}, external: true }}"
    return _EMPTY_VOLUME.sub(rf"\g<0>{volume}\1", text)


def is_for_hosts(text: str) -> bool:
    return bool(_FILES_VOLUME.search(text))
