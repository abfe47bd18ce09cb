"""Changes single values in the text of `templates/endpoint/override.yaml.j2`, and keeps the user's edits. Pure."""

import json
import re
from collections.abc import Sequence

from haop.application import legacy_override
from haop.application.markers import BEGIN
from haop.endpoint import adopted_service
from haop.endpoint.config import settings_checksum
from haop.model import named_folder
from haop.model.config.spec import ClusterSpec
from haop.project import CONFIG

NETWORK = "haop-cluster"

_UNUSED = "x-haop-"  # Compose ignores keys that begin with x-
_HEADING = re.compile(rf"\A{BEGIN}(\r?\n)(?:#.*\n){{2}}")
_PROJECT = re.compile(r'(?<=&adopted )"[^"]*"')
_CLUSTER = re.compile(rf"{NETWORK}:[\s{{]+name: ([\w.-]+)")
_VOLUMES = re.compile(r'"haop-empty:[^"]*"(?:, "haop-empty:[^"]*")*(?=[],])')
_NETWORKS = re.compile(rf"(?<=networks: \[).*{NETWORK}")
_NETWORKS_KEY = re.compile(rf"(?m)^( *)(?:{_UNUSED})?(?=networks:)")
_DISABLED_BY_0_3 = re.compile(rf"(?m)^( *)# (?=(?:networks:(?: \[.*{NETWORK}\])?|{NETWORK}: .*)\r?$)")
_FILES_VOLUME = re.compile(rf"(?m)^ +{adopted_service.VOLUME}:[\s{{]+name: ([\w.-]+)")
_EMPTY_VOLUME = re.compile(r"(?m)^( +)haop-empty:(?: .*?)?(\r?\n)")
_FOLDER = re.compile(rf"(?m)^( +){named_folder.KEY}:.*?(\r?\n)")
_OWN_IMAGE = re.compile(r"(?m)^ +(image|pull_policy|build):")  # the user has added it to the lines
_IMAGE = re.compile(r"(?m)^ +image: (.*)\n +pull_policy: missing.*\n +build: !reset.*\n")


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
    return named_folder.with_folder(text, folder)


def with_project(text: str, name: str) -> str:
    """For the Compose project of that name."""
    return _PROJECT.sub(lambda _: json.dumps(name), text)


def with_mounts(text: str, targets: Sequence[str]) -> str:
    """With the empty volume at these mount points."""
    mounts = [f"haop-empty:{target}" for target in targets]
    return _VOLUMES.sub(lambda _: ", ".join(map(json.dumps, mounts)), text)


def as_further_document(text: str) -> str:
    """To be appended to another YAML document."""
    if re.search(r"(?m)^---", text):
        return text
    return re.sub(r"(?m)^(?!#)", "---\n", text, count=1)


def with_networks(text: str, *, on_default: bool) -> str:
    """With or without the default network of the Compose project."""
    return _NETWORKS.sub(f"default, {NETWORK}" if on_default else NETWORK, text)


def entries(spec: ClusterSpec) -> dict[str, list[str]]:
    """What each such service has in its volumes, labels and environment, as YAML."""
    return {
        "volumes": [json.dumps(adopted_service.MOUNT)],
        "labels": [f"{name}: {json.dumps(value)}" for name, value in _labels(spec).items()],
        "environment": [f"{name}: {value}" for name, value in adopted_service.VARIABLES.items()],
    }


def for_cluster(text: str, spec: ClusterSpec, image: str | None) -> str:
    """Leading to that cluster, with this image or else the service's own.

    Over hosts the networks stay in the text, unused, for a move back.
    """
    text = legacy_override.converted(_DISABLED_BY_0_3.sub(r"\1", text), entries(spec))
    if spec.hosts:
        text = _NETWORKS_KEY.sub(rf"\1{_UNUSED}", text)
    else:
        text = _with_value(_NETWORKS_KEY.sub(r"\1", text), _CLUSTER, spec.name)
    for name, value in _labels(spec).items():
        if name.startswith("io.haop."):
            text = _with_value(text, re.compile(rf"""{name}: +["']?([\w.-]+)"""), value)
    return _with_image(_with_files_volume(text, spec.application.endpoint_volume), image)


def is_for_hosts(text: str) -> bool:
    return bool(_FILES_VOLUME.search(text)) and not re.search(r"(?m)^networks:", text)


def _labels(spec: ClusterSpec) -> dict[str, str]:
    return adopted_service.labels(spec.name, settings_checksum(spec))


def _with_files_volume(text: str, name: str) -> str:
    if _FILES_VOLUME.search(text):
        return _with_value(text, _FILES_VOLUME, name)
    return _EMPTY_VOLUME.sub(rf"\g<0>\1{adopted_service.VOLUME}: {{ name: {name}, external: true }}\2", text)


def _with_image(text: str, image: str | None) -> str:
    """Neither a pull nor a build of the service may give the nodes' tag to another image."""
    if not image or _OWN_IMAGE.search(_IMAGE.sub("", text)):
        return _IMAGE.sub("", text)
    if (found := _IMAGE.search(text)) and found[1].strip("\"'\r") == image:
        return text
    keys = (f"image: {json.dumps(image)}", "pull_policy: missing", "build: !reset null")
    return _FOLDER.sub(lambda line: line[0] + "".join(line[1] + key + line[2] for key in keys), _IMAGE.sub("", text))


def _with_value(text: str, pattern: re.Pattern[str], value: str) -> str:
    found = pattern.search(text)
    return text[: found.start(1)] + value + text[found.end(1) :] if found else text
