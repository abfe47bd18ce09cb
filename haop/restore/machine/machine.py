"""Changes what a stored `haop.toml` says about the lost machine, as far as the new machine could not run it."""

import os
import pwd
import socket
from collections.abc import Iterator
from pathlib import Path

from haop.core.operations import sizing
from haop.core.operations.other_machine import parse_spec, with_free_ports
from haop.core.project import toml_text
from haop.model.config.endpoint import LOOPBACK
from haop.model.config.sidecar_roles import RunsUserCode
from haop.model.config.sizing import settings_for_machine
from haop.model.config.spec import ClusterSpec
from haop.model.values import parse_size
from haop.steps.peer.settings import TABLE as FOLLOW

_Change = tuple[str, object, str]  # the key, its new value, and the reason


def adapted(config: str, root: Path) -> tuple[str, list[str]]:
    """Return a `haop.toml` that this machine can run in the folder `root`, and a line for each change."""
    spec, lines = parse_spec(config), []
    for table, reason in _unusable_tables(spec, root):
        config = toml_text.without_table(config, table)
        lines.append(f"[{table}] is left out: {reason}")
    for name, value, reason in (*_missing_resources(spec, root), *_lower_limits(spec, root)):
        table, _, key = name.rpartition(".")
        config = toml_text.with_key(config, table, key, value)
        lines.append(f"{name} {'is left out' if value is None else f'becomes {value}'}: {reason}")
    if (moved := with_free_ports(config, parse_spec(config), set())) != config:
        lines.append("ports that are in use here are replaced by free ones")
    return moved, lines


def _unusable_tables(spec: ClusterSpec, root: Path) -> Iterator[tuple[str, str]]:
    if spec.has_link:
        yield FOLLOW, "a second machine has to follow this one anew"
    for sidecar in RunsUserCode.among(spec.sidecars).values():
        if missing := [path for path in sidecar.folders.values() if not _exists(root / path)]:
            yield sidecar.table or sidecar.name, f"there is no folder {missing[0]}"


def _missing_resources(spec: ClusterSpec, root: Path) -> Iterator[_Change]:
    compose, local = spec.compose, spec.local
    if compose.init_scripts and not _exists(root / compose.init_scripts):
        yield "compose.init_scripts", None, "the folder is missing, and only a new database needs it"
    if missing := [source for source, _, _ in compose.mounts if source.startswith("/") and not _exists(source)]:
        others = [each for each in compose.volumes if each.partition(":")[0] not in missing]
        yield "compose.volumes", others or None, f"this machine lacks {', '.join(missing)}"
    if local.bindir and not _exists(root / local.bindir):
        yield "local.bindir", None, f"this machine lacks {local.bindir}"
    if local.user and not _can_run_as(local.user):
        yield "local.user", None, f"you cannot run servers as {local.user} here"
    if spec.endpoint and not _has_address(spec.endpoint.listen):
        yield "endpoint.listen", LOOPBACK, f"{spec.endpoint.listen} is no address of this machine"


def _lower_limits(spec: ClusterSpec, root: Path) -> Iterator[_Change]:
    if (spec.compose.cpus or 0) > (cores := os.cpu_count() or 1):
        yield "compose.cpus", cores, "this machine has no more"
    machine = sizing.measure(spec, root) if spec.sizing else None
    for key, fitting in (settings_for_machine(machine, len(spec.nodes)) if machine else {}).items():
        if key in spec.sizing and parse_size(spec.sizing[key]) > 2 * parse_size(
            fitting
        ):  # else the owner's value stays
            yield f"postgres.sizing.{key}", fitting, "this machine is smaller"


def _exists(path: Path | str) -> bool:
    return os.path.exists(os.path.normpath(path))  # noqa: PTH110 - the project's folder, before "..", does not exist yet


def _can_run_as(user: str) -> bool:
    try:
        return os.geteuid() in {0, pwd.getpwnam(user).pw_uid}
    except KeyError:
        return False


def _has_address(address: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True
