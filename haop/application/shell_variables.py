"""Finds the values that Compose has taken from the shell, by comparing its files with the containers.

No file has those values, and Compose does not record them. But a container shows what each `${NAME}` has become.
"""

import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from haop.application import input_files, path_origins, yaml_nodes
from haop.application.compose_project import ComposeProject
from haop.application.containers import environment
from haop.application.declared import ComposeLocation
from haop.application.docker_record import Details, DockerRecord, service_of
from haop.application.nesting import is_in
from haop.application.yaml_nodes import Node, YamlError
from haop.core.project import env_file
from haop.model import saved_text

_REFERENCE = re.compile(
    r"\$\$|\$(?P<plain>[A-Za-z_]\w*)|\$\{(?P<name>\w+)(?:(?P<operator>:?[-?+])(?P<argument>(?:[^{}]|\{[^{}]*\})*))?\}"
)
_PASSED_ON = re.compile(r"^[ \t]*([A-Za-z_]\w*)[ \t\r]*$", re.MULTILINE)  # A name alone takes the shell's value.
_OF_MACHINE = {"PWD", "HOME", "COMPOSE_PROJECT_NAME"}  # Each machine has its own values.
_CONFIG = {
    "image": "Image",
    "hostname": "Hostname",
    "domainname": "Domainname",
    "user": "User",
    "working_dir": "WorkingDir",
}
_COMMANDS = {"command": "Cmd", "entrypoint": "Entrypoint"}
_FOLDER = "com.docker.compose.project.working_dir"

type KeyPath = tuple[str | int, ...]


@dataclass(frozen=True, slots=True)
class ShellVariables:
    values: Mapping[str, str] = field(repr=False)  # They differ from those of `.env`, or that file lacks them.
    overriding: tuple[str, ...]  # `.env` has other values of these.
    unknown: tuple[str, ...]  # The files need these, and neither `.env` nor a container shows them.


@dataclass(frozen=True, slots=True)
class _Use:
    """A text of a Compose file that has variables, and the spellings of what it may have become."""

    template: str
    outcomes: Sequence[str] | None  # None: a container does not show it. Empty: it is not in use.
    is_command: bool = False  # Compose splits it into words, so a blank value leaves no trace.


def of_project(project: ComposeProject, record: DockerRecord) -> ShellVariables:
    """Return the variables that this machine's files of a project lack for the recorded containers."""
    site = ComposeLocation.of(project)
    inputs = input_files.find(project)[0]
    included = [site.locate(name) for name in inputs if name.endswith((".yml", ".yaml"))]
    compose_files = dict.fromkeys((*(path for path in included if path not in project.files), *project.files))
    texts = {name: text for name in inputs for text in _read([site.locate(name)])}
    service_files = {path: text for name, text in texts.items() for path in (os.path.normpath(name), site.locate(name))}
    return find(_read(compose_files), _read(project.variable_files), record, service_files)


def find(
    compose_texts: Iterable[str],
    env_texts: Iterable[str],
    record: DockerRecord,
    service_files: Mapping[str, str] = frozendict(),
) -> ShellVariables:
    """Return the variables that these Compose files and `.env` files lack for the recorded containers. Pure.

    `service_files` has the text of each `env_file` of a service, by its normalised path in the Compose files.
    """
    defined = dict[str, str]()
    for text in env_texts:
        raw = env_file.raw_values(text)
        for name, value in env_file.values(text).items():
            defined[name] = value if raw[name].startswith("'") else _rendered(value.replace("\\$", "$$"), defined)
    # A text with few variables leaves the least doubt, and its values then help with the others.
    uses = sorted(_uses(compose_texts, service_files, record), key=lambda use: len(_names(use.template)))
    settled = {name for use in uses if _fits(use, defined) for name in _names(use.template) & defined.keys()}
    values, unknown = dict[str, str](), set[str]()
    for use in uses:
        known, names = defined | values, _names(use.template)
        if _fits(use, known):
            continue
        # The shell also overrides `.env`, which is the less likely explanation.
        solutions = (_solve(use, known, free) for free in (names - known.keys(), names - settled - values.keys()))
        if (solution := next((solution for solution in solutions if solution is not None), None)) is not None:
            values |= {name: value for name, value in solution.items() if name not in _OF_MACHINE}
        else:
            unknown |= _needed(use)
    changed = {name: value for name, value in values.items() if defined.get(name) != value}
    return ShellVariables(
        changed,
        tuple(name for name in changed if name in defined),
        tuple(sorted(unknown - defined.keys() - values.keys() - _OF_MACHINE)),
    )


def assignments(values: Mapping[str, str]) -> str:
    r"""Return lines for `.env` from which Compose reads exactly these values.

    >>> print(assignments({"A": "$x y", "B": "it's \\ $x"}), end="")
    A='$x y'
    B="it's \\ \$x"
    """
    lines = []
    for name, value in values.items():
        escaped = re.sub(r'[\\"$]', r"\\\g<0>", value).replace("\n", r"\n").replace("\r", r"\r")
        lines.append(f'{name}="{escaped}"\n' if re.search(r"['\\\r\n]", value) else f"{name}='{value}'\n")
    return "".join(lines)


def _read(paths: Iterable[str]) -> Iterator[str]:
    for path in paths:
        with suppress(OSError):
            yield saved_text.decode(Path(path).read_bytes(), "replace")


def _names(template: str) -> set[str]:
    return {name for reference in _REFERENCE.finditer(template) if (name := reference["plain"] or reference["name"])}


def _needed(use: _Use) -> set[str]:
    """Return the variables without which Compose refuses the files, or leaves a blank in a text that is in use."""
    operators = ("?", ":?") if use.outcomes == [] else (None, "?", ":?")
    references = (reference for reference in _REFERENCE.finditer(use.template) if reference["operator"] in operators)
    return {name for reference in references if (name := reference["plain"] or reference["name"])}


def _rendered(template: str, variables: Mapping[str, str]) -> str:
    def value_of(reference: re.Match[str]) -> str:
        if reference[0] == "$$":
            return "$"
        value, operator = variables.get(reference["plain"] or reference["name"]), reference["operator"] or ""
        is_set = bool(value) if operator.startswith(":") else value is not None
        if operator.endswith("+"):
            return _rendered(reference["argument"], variables) if is_set else ""
        if operator.endswith("-") and not is_set:
            return _rendered(reference["argument"], variables)
        return value or ""

    return _REFERENCE.sub(value_of, template)


def _fits(use: _Use, variables: Mapping[str, str]) -> bool:
    is_refused = _needed(_Use(use.template, [])) - variables.keys()
    text = _rendered(use.template, variables)
    is_same_command = use.is_command and any(text.split() == outcome.split() for outcome in use.outcomes or ())
    return not is_refused and (is_same_command or text in (use.outcomes or ()))


def _solve(use: _Use, known: Mapping[str, str], free: set[str]) -> dict[str, str] | None:
    """Return the values of the free variables that explain the first outcome that can be explained."""
    pattern, end, groups = "", 0, dict[str, str]()
    for reference in _REFERENCE.finditer(use.template):
        pattern += re.escape(use.template[end : reference.start()])
        name, end = reference["plain"] or reference["name"], reference.end()
        if name not in free or (reference["operator"] or "").endswith("+"):
            pattern += re.escape(_rendered(reference[0], known))
        elif name in groups:
            pattern += f"(?P={groups[name]})"
        else:
            groups[name] = f"v{len(groups)}"
            pattern += f"(?P<{groups[name]}>.*?)"
    for outcome in use.outcomes or ():
        if match := re.fullmatch(pattern + re.escape(use.template[end:]), outcome, re.DOTALL):
            return {name: match[group] for name, group in groups.items()}
    return None


def _uses(compose_texts: Iterable[str], service_files: Mapping[str, str], record: DockerRecord) -> Iterator[_Use]:
    leaves = dict[KeyPath, str]()
    for number, text in enumerate(compose_texts):
        with suppress(YamlError):  # Compose has read the files that matter.
            for document in yaml_nodes.parse(text).children:
                # Compose adds up the ports and volumes of its files, and replaces any other value.
                leaves |= {
                    ((*path[:3], number, *path[3:]) if path[2:3] in {("ports",), ("volumes",)} else path): leaf
                    for path, leaf in _leaves(document, ())
                }
    leaves = dict(_leaves_of_service_files(leaves, service_files)) | leaves  # `environment` wins over `env_file`.
    containers = {service_of(details): details for details in record.all_containers}
    for path, template in leaves.items():
        if not _names(template):
            continue
        match path:
            case ("services", str(service), "build", *_):  # The snapshot has the image.
                yield _Use(template, [])
            case ("services", str(service), *key) if service in containers:
                siblings = {other[-1]: text for other, text in leaves.items() if other[:-1] == path[:-1]}
                yield from _of_container(template, tuple(key), siblings, containers[service])
            case ("networks" | "volumes" as kind, key, *rest):
                resources = record.networks if kind == "networks" else record.volumes
                yield _Use(template, _of_resource(str(kind), str(key), tuple(rest), resources))
            case ("secrets" | "configs", *_):
                yield _Use(template, None)
            case _:
                yield _Use(template, [])


def _leaves_of_service_files(leaves: Mapping[KeyPath, str], texts: Mapping[str, str]) -> Iterator[tuple[KeyPath, str]]:
    """Yield the variables of each service's `env_file` as if they stood under its `environment`."""
    for path, name in leaves.items():
        if path[2:3] != ("env_file",) or leaves.get((*path[:-1], "format")) == "raw":
            continue
        text, templates = texts.get(os.path.normpath(name), ""), dict[str, str]()
        raw = env_file.raw_values(text)
        for key, value in env_file.values(text).items():
            template = value.replace("$", "$$") if raw[key].startswith("'") else value.replace("\\$", "$$")
            # A value may refer to an earlier one of its file.
            templates[key] = _REFERENCE.sub(lambda use: templates.get(use["plain"] or use["name"], use[0]), template)  # noqa: B023 - it is called at once
        templates |= {key: f"${{{key}-}}" for key in _PASSED_ON.findall(text)}
        yield from (((*path[:2], "environment", key), template) for key, template in templates.items())


def _leaves(node: Node, path: KeyPath) -> Iterator[tuple[KeyPath, str]]:
    """Yield each scalar with its keys. A variable or label gets its name as its last key, also in a list."""
    if node.resolved.kind != "scalar":
        for key, child in node.entries().items():
            if key != "<<":
                yield from _leaves(child, (*path, key))
    elif len(path) == 4 and path[2] in {"environment", "labels"}:
        if isinstance(path[3], int):
            name, has_value, value = node.text.partition("=")
        else:
            is_null = node.resolved.start == node.resolved.end or node.text in {"null", "~"}
            name, has_value, value = path[3], "" if is_null else "=", node.text
        # Without a value, Compose passes on the shell's variable of that name.
        yield (*path[:3], name), value if has_value or path[2] == "labels" else f"${{{name}-}}"
    elif len(path) == 3 and path[0] in {"secrets", "configs"} and path[2] == "environment":
        yield path, f"${node.text}"
    else:
        yield path, node.text


def _of_container(template: str, key: KeyPath, siblings: Mapping[str | int, str], container: Details) -> Iterator[_Use]:
    config, host = container["Config"], container["HostConfig"]
    bindings = [(port, outer) for port, outers in (host.get("PortBindings") or {}).items() for outer in outers or ()]
    scalars = {name: config[docker_key] for name, docker_key in _CONFIG.items()}
    scalars |= {"container_name": container["Name"].lstrip("/"), "restart": host["RestartPolicy"]["Name"]}
    match key:
        case ("environment" | "labels" as kind, str(name)):
            values = environment(container) if kind == "environment" else config["Labels"] or {}
            yield _Use(template, [values[name]] if name in values else [])
        case (str(name),) if name in scalars:
            yield _Use(template, [scalars[name]])
        case (str(name),) if name in _COMMANDS:
            with suppress(ValueError):
                template = " ".join(shlex.split(template))
            yield _Use(template, [" ".join(config[_COMMANDS[name]] or ())], is_command=True)
        case (str(name), int(index)) if name in _COMMANDS:
            yield _Use(template, (config[_COMMANDS[name]] or [])[index : index + 1])
        case ("healthcheck", "test", *index):
            words = (config.get("Healthcheck") or {}).get("Test") or []
            yield _Use(template, words[int(index[0]) :][:1] if index else words[-1:])
        case ("ports", _, int()):
            texts = [":".join(filter(None, (outer["HostIp"], outer["HostPort"], port))) for port, outer in bindings]
            yield _Use(template, texts if "/" in template else [text.removesuffix("/tcp") for text in texts])
        case ("ports", _, _, "published" | "host_ip" as name):
            own = (outer for port, outer in bindings if port.partition("/")[0] == siblings.get("target"))
            yield _Use(template, [outer["HostPort" if name == "published" else "HostIp"] for outer in own])
        case ("volumes", _, int()) if len(parts := re.findall(r"(?:\$\{[^}]*\}|[^:])+", template)) > 1:
            yield _Use(parts[0], _sources(container, parts[1]))
        case ("volumes", _, _, "source"):
            yield _Use(template, _sources(container, siblings.get("target", "")))
        case ("networks", _, "ipv4_address" | "ipv6_address" as name):
            settings = (endpoint.get("IPAMConfig") or {} for endpoint in container["Networks"].values())
            yield _Use(template, [address for fixed in settings if (address := fixed.get(f"IPv{name[3]}Address"))])
        case _:
            yield _Use(template, None)


def _sources(container: Details, target: str) -> list[str] | None:
    """Return the spellings of the source that a container has at a target; the first one fits any folder."""
    labels = container["Config"]["Labels"]
    for mount in container["Mounts"]:
        if mount["Destination"] != os.path.normpath(target):
            continue
        if mount["Type"] == "volume":
            return [mount["Name"].removeprefix(f"{labels.get('com.docker.compose.project')}_")]
        source, folder = mount["Source"], labels.get(_FOLDER, "/")
        relative = path_origins.relative(source, folder)
        forms = [relative, source] if is_in(source, folder) else [source, relative]
        forms += [re.sub(r"^(/root|/home/[^/]+)", "~", source), relative.removeprefix("./")]
        return [*forms, *(f"{form}/" for form in forms), *(re.sub(r"/(?=[^/]*$)", "//", form) for form in forms)]
    return None


def _of_resource(kind: str, key: str, rest: KeyPath, resources: Mapping[str, Details]) -> list[str] | None:
    """Return what a key of a network or volume has become. An external one has no label with its key."""
    label = f"com.docker.compose.{kind.removesuffix('s')}"
    own = [details for details in resources.values() if (details.get("Labels") or {}).get(label) == key]
    others = [details for details in resources.values() if label not in (details.get("Labels") or {})]
    match rest:
        case ("name",) if own or len(others) == 1:
            return [details["Name"] for details in own or others]
        case ("driver_opts", option):
            return [value for details in own if (value := (details.get("Options") or {}).get(option))]
        case ("ipam", "config", int(index), "subnet" | "gateway" as name):
            pools = (pool for details in own for pool in (details["IPAM"]["Config"] or [])[index : index + 1])
            return [pool.get(name.title(), "") for pool in pools]
    return None
