"""Reads and changes single values of the override (`templates/endpoint/override.yaml.j2`). Pure.

The user's edits and a formatter's style stay. A function that returns a changed override raises `Refused` if the text
is not YAML or the change cannot be made; an empty text stays empty. A function that only reads raises nothing.
"""

import re
from collections.abc import Callable, Sequence

from haop.addons.endpoint import adopted_service
from haop.addons.endpoint.config import settings_checksum
from haop.application import yaml_compose
from haop.application.markers import BEGIN, BYTE_ORDER_MARK
from haop.application.yaml_nodes import YamlError
from haop.application.yaml_text import KeyPath, YamlText, dumps
from haop.core.project import CONFIG
from haop.errors import Refused
from haop.migration.readers import override as earlier_override
from haop.model import named_folder
from haop.model.config.spec import ClusterSpec

NETWORK = "haop-cluster"

_EMPTY_VOLUME = "haop-empty"
_UNUSED_NETWORKS = "x-haop-networks"  # Compose ignores keys that begin with x-
_PROJECT_NAMES = {"labels": "io.haop.adopted", "environment": "HAOP_ADOPTED"}
_PORT, _DEFAULT_PORT = "HAOP_PORT", 5432
_HEADING = re.compile(
    rf"{BEGIN}(\r?\n)# The database runs .*\n# To get .*\n(?:# (?:If Compose|In a clone|After a rename).*\n)*"
)


def heading(folder: str, service: str, *, over_hosts: bool = False) -> str:
    """Return the override's begin marker, and the comments that are only for people."""
    undo = "haop move --back; haop adopt --undo" if over_hosts else "haop adopt --undo"
    start = "haop join" if over_hosts else "haop up"
    return (
        f"{BEGIN}\n"
        f"# The database runs in the cluster of {folder}/{CONFIG}, and the service {service} leads to its primary.\n"
        f"# To get the single container back: {undo}\n"
        f"# If Compose misses an external network or volume while you have the data: {start}\n"
        "# In a clone without the data, delete haop's lines (or a file with nothing else) to get a plain server.\n"
        + ("" if over_hosts else "# After a rename of the service, Compose calls the project invalid until: haop up\n")
    )


def entries(spec: ClusterSpec) -> dict[str, list[str]]:
    """Return the volumes, labels and environment variables that every adopted service has, each as YAML."""
    return {
        "volumes": [dumps(adopted_service.MOUNT)],
        "labels": [f"{name}: {dumps(value)}" for name, value in _labels(spec).items()],
        "environment": [f"{name}: {value}" for name, value in adopted_service.VARIABLES.items()],
    }


def is_for_hosts(text: str) -> bool:
    """Return whether the override leads to a cluster over several hosts, whose network the service does not join."""
    try:
        yaml = YamlText(_missing_parent(text) + text)
        document = _adopted_service(yaml)[0]
    except YamlError:  # a typing error must not let `haop adopt --undo` return to the data from before a move
        return _UNUSED_NETWORKS in text or earlier_override.has_commented_networks(text)
    return bool(yaml.find((document, "volumes", adopted_service.VOLUME))) and not yaml.find((document, "networks"))


def port(text: str) -> int:
    """Return the port at which the override lets the adopted service listen; 5432 if it names no readable port."""
    if _PORT not in text:  # spares `haop status` the import of the parser
        return _DEFAULT_PORT
    try:
        yaml = YamlText(_missing_parent(text) + text)
        return int(yaml_compose.read_entry(yaml, (*_adopted_service(yaml), "environment"), _PORT))
    except YamlError, ValueError:
        return _DEFAULT_PORT


def with_folder(text: str, folder: str, service: str) -> str:
    """Return the override with this project folder in the adopted service and in the heading."""

    def edit(yaml: YamlText, path: KeyPath) -> None:
        escaped = yaml_compose.escape_dollars(folder)
        if file := earlier_override.extended_file(yaml, path):
            yaml.set(file, escaped + named_folder.SERVICE_FILE)
        elif yaml.find((*path, named_folder.KEY)):
            yaml.set((*path, named_folder.KEY), escaped)

    return _with_heading(_edited(text, edit), folder, service)


def with_service(text: str, name: str) -> str:
    """Return the override with this name of the adopted service."""

    def edit(yaml: YamlText, service: KeyPath) -> None:
        if service[-1] != name:
            yaml.rename(service, name)

    return _with_heading(_edited(text, edit), named_folder.folder_in(text), name)


def with_project(text: str, name: str) -> str:
    """Return the override with the name of the only Compose project that may use the database."""

    def edit(yaml: YamlText, service: KeyPath) -> None:
        sections = {key: node.resolved.start for key in _PROJECT_NAMES if (node := yaml.find((*service, key)))}
        for key in sorted(sections, key=lambda key: sections[key]):  # the anchor first, so that its alias stays
            yaml_compose.update_entry(yaml, (*service, key), _PROJECT_NAMES[key], name)

    return _edited(text, edit)


def with_mounts(text: str, targets: Sequence[str]) -> str:
    """Return the override with the empty volume, which hides the data, at exactly these mount points."""

    def edit(yaml: YamlText, service: KeyPath) -> None:
        volumes = (*service, "volumes")
        present = [path for path in yaml.children(volumes) if _source(yaml, path) == _EMPTY_VOLUME]
        for path, target in zip(present, targets, strict=False):
            if yaml.value(path):
                yaml.set(path, f"{_EMPTY_VOLUME}:{target}")
            else:
                yaml.set((*path, "target"), target)
        for target in reversed(targets[len(present) :]):
            yaml.insert(volumes, dumps(f"{_EMPTY_VOLUME}:{target}"), after=present[-1][-1] if present else None)
        for path in reversed(present[len(targets) :]):
            yaml.remove(path)

    return _edited(text, edit)


def with_networks(text: str, *, on_default: bool) -> str:
    """Return the override with the adopted service on or off the default network of its Compose project."""

    def edit(yaml: YamlText, service: KeyPath) -> None:
        for networks in filter(yaml.find, [(*service, "networks"), (*service, _UNUSED_NETWORKS)]):
            if on_default:
                yaml_compose.add_entry(yaml, networks, "default")
            elif (default := yaml_compose.find_entry(yaml, networks, "default")) and not yaml.children(default):
                yaml.remove(default)  # with settings, such as aliases, the entry is the user's

    names = ["default", NETWORK] if on_default else [NETWORK]
    return _edited(earlier_override.with_commented_networks(text, names), edit)


def as_further_document(text: str) -> str:
    """Return the override with `---` before its content, so that it can follow another YAML document."""
    return _edited(text.removeprefix(BYTE_ORDER_MARK), lambda yaml, _: yaml.mark_document_start())


def for_cluster(text: str, spec: ClusterSpec, image: str | None) -> str:
    """Return the override in today's form, leading to this cluster, with `image` or else the service's own image.

    Over hosts the networks stay in the text, unused, for a move back.
    """

    def edit(yaml: YamlText, service: KeyPath) -> None:
        earlier_override.convert(yaml, service, entries(spec))
        _set_cluster_network(yaml, service[:1], spec)
        for name, value in _labels(spec).items():
            if name.startswith("io.haop."):
                yaml_compose.update_entry(yaml, (*service, "labels"), name, value)
            elif yaml.find((*service, "labels")):
                yaml_compose.add_entry(yaml, (*service, "labels"), name, dumps(value))
        _set_files_volume(yaml, (service[0], "volumes"), spec.application.endpoint_volume)
        _set_image(yaml, service, image)

    return _with_heading(_edited(text, edit), named_folder.folder_in(text), spec.application.service)


def _with_heading(text: str, folder: str | None, service: str | None) -> str:
    """Return the override with today's heading, unless the user has changed or deleted the old one."""
    if not (folder and service):
        return text
    return _HEADING.sub(lambda old: heading(folder, service, over_hosts=is_for_hosts(text)).replace("\n", old[1]), text)


def _edited(text: str, edit: Callable[[YamlText, KeyPath], None]) -> str:
    """Return the override after `edit`, which gets the parsed text and the path of the adopted service."""
    if not text:
        return text
    try:
        yaml = YamlText(_missing_parent(text) + text)
        edit(yaml, _adopted_service(yaml))
    except YamlError as error:
        raise Refused(
            f"cannot update the override that begins with '{BEGIN}' in your Compose file: {error}",
            hint="correct the override, or take back your last edit of it; then repeat the command",
        ) from error
    return yaml.text.removeprefix(_missing_parent(text))


def _missing_parent(text: str) -> str:
    """Return the line `services:` if the user has moved the override below that key of their own file, else ""."""
    first = next((line for line in text.splitlines(keepends=True) if line.strip()[:1] not in {"", "#"}), "")
    is_nested = first.startswith(" ") and "services:" not in text
    return f"services:{first[len(first.rstrip()) :]}" if is_nested else ""


def _adopted_service(yaml: YamlText) -> KeyPath:
    """Return the path of the adopted service. The user may have added other services and documents."""
    services = [path for document in yaml.children(()) for path in yaml.children((*document, "services"))]
    for path in services:
        if len(services) == 1 or yaml.find((*path, named_folder.KEY)) or earlier_override.extended_file(yaml, path):
            return path
    raise YamlError(f"it has no service with the key {named_folder.KEY}")


def _labels(spec: ClusterSpec) -> dict[str, str]:
    return adopted_service.labels(spec.name, settings_checksum(spec))


def _source(yaml: YamlText, mount: KeyPath) -> str:
    """Return the volume or folder of a mount in Compose's short or long syntax."""
    return yaml.value((*mount, "source")) or yaml.value(mount).partition(":")[0]


def _set_cluster_network(yaml: YamlText, document: KeyPath, spec: ClusterSpec) -> None:
    """Name the cluster's network, or disable all networks of the override for a cluster over hosts."""
    old, new = ("networks", _UNUSED_NETWORKS) if spec.hosts else (_UNUSED_NETWORKS, "networks")
    for owner in (document, *yaml.children((*document, "services"))):
        if yaml.find((*owner, old)):
            yaml.rename((*owner, old), new)
    if yaml.find(network := (*document, "networks", NETWORK)):
        yaml.set((*network, "name"), spec.name)


def _set_files_volume(yaml: YamlText, volumes: KeyPath, name: str) -> None:
    if yaml.find((*volumes, adopted_service.VOLUME)):
        yaml.set((*volumes, adopted_service.VOLUME, "name"), name)
    else:
        yaml.insert(volumes, f"{adopted_service.VOLUME}: {{ name: {name}, external: true }}", after=_EMPTY_VOLUME)


def _set_image(yaml: YamlText, service: KeyPath, image: str | None) -> None:
    """Add, change or remove the image that haop gives the service. An image or build of the user stays."""
    # Neither a pull nor a build of the service may give the nodes' tag to another image.
    keys = {"image": dumps(image), "pull_policy": "missing", "build": "!reset null"}
    named, policy, build = (yaml.find((*service, key)) for key in keys)
    is_haops = named and policy and build and (policy.text, build.tag) == ("missing", "!reset")
    if is_haops and image:
        yaml.set((*service, "image"), image)
    elif is_haops:
        for key in keys:
            yaml.remove((*service, key))
    elif image and not (named or policy or build):
        for key, value in reversed(keys.items()):
            yaml.insert(service, f"{key}: {value}", after=named_folder.KEY)
