"""Converts the override of 0.2.0 and 0.3.0, which took most keys from a file in the project folder by `extends`. Pure.

A formatter may have changed its style, and the user may have added keys.
"""

import re
from collections.abc import Mapping, Sequence

from haop.addons.endpoint import adopted_service
from haop.application import yaml_compose
from haop.application.yaml_text import KeyPath, YamlText, dumps
from haop.model import named_folder

# Over hosts, 0.3.0 turned the networks into comments. A parser does not see comments, and a formatter indents them.
_SERVICE_NETWORKS = re.compile(r"(?m)^ *# networks: (\[.*haop-cluster\])\r?\n")
_NETWORKS = re.compile(r"(?m)^ *# networks:\s*\n *# (haop-cluster: .*?)\r?\n")


def extended_file(yaml: YamlText, service: KeyPath) -> KeyPath | None:
    """Return the path of the service's `extends.file` if it names haop's file. Any other `extends` is the user's."""
    path = (*service, "extends", "file")
    return path if yaml.value(path).endswith(named_folder.SERVICE_FILE) else None


def has_commented_networks(text: str) -> bool:
    """Return whether 0.3.0 has commented out the override's networks, as it did for a cluster over hosts."""
    return bool(_NETWORKS.search(text))


def with_commented_networks(text: str, names: Sequence[str]) -> str:
    """Return the override with these names in the service's commented-out list of networks, if it has that list."""
    return _SERVICE_NETWORKS.sub(lambda line: line[0].replace(line[1], f"[{', '.join(names)}]"), text)


def convert(yaml: YamlText, service: KeyPath, entries: Mapping[str, Sequence[str]]) -> None:
    """Replace haop's `extends` by the keys of the extended file, and add `entries` to the sections that both had."""
    if not (file := extended_file(yaml, service)):
        return
    _restore_networks(yaml, service)
    folder = yaml.value(file).removesuffix(named_folder.SERVICE_FILE)
    for key, value in reversed({named_folder.KEY: folder, **adopted_service.KEYS}.items()):
        if not yaml.find((*service, key)):  # the user's keys took precedence
            yaml.insert(service, f"{key}: {dumps(value)}", after="extends")
    yaml.remove((*service, "extends"))
    for key, added in entries.items():
        if not yaml.find((*service, key)):
            yaml.insert(service, f"{key}: []", after=named_folder.KEY)
        for entry in reversed(added):
            if key == "volumes":
                yaml.insert((*service, key), entry)
            else:
                yaml_compose.add_entry(yaml, (*service, key), *entry.split(": ", 1))


def _restore_networks(yaml: YamlText, service: KeyPath) -> None:
    """Turn the networks that 0.3.0 has commented out into keys again."""
    if (found := _SERVICE_NETWORKS.search(yaml.text)) and not yaml.find((*service, "networks")):
        yaml.remove_comment(found[0])
        yaml.insert(service, f"networks: {found[1]}", after="extends")
    if (found := _NETWORKS.search(yaml.text)) and not yaml.find((service[0], "networks")):
        yaml.remove_comment(found[0])
        yaml.insert(service[:1], f"networks:{yaml.newline}  {found[1]}", after="services")
