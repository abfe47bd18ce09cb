"""Report changed programs: `haop.toml` names programs that haop and PostgreSQL run, so an edit can run any code."""

import hashlib
import json
import os
from collections.abc import Iterator
from pathlib import Path

from haop.project import Project, actor
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK

_RECORD = "programs.json"
_DUMP_BYTES = 2**24  # larger files are dumps: compared by size and time only, because reading them takes long
# PostgreSQL settings that name a program or a library.
_PROGRAM_SETTINGS = (
    "archive_cleanup_command", "archive_command", "archive_library", "dynamic_library_path", "jit_provider",
    "local_preload_libraries", "recovery_end_command", "session_preload_libraries", "shared_preload_libraries",
    "ssl_passphrase_command",
)  # fmt: skip


def changes(project: Project) -> tuple[str, ...]:
    """The programs that have changed since the last `haop up`, a line for each; none if there was no `haop up`."""
    try:
        record = json.loads((project.state / _RECORD).read_text(encoding="utf-8"))
        before, by, at = dict(record["programs"]), str(record["by"]), str(record["at"])
    except (OSError, ValueError, KeyError, TypeError):
        return ()
    now = dict(_programs(project))
    differing = [key for key in (before | now) if before.get(key) != now.get(key)]
    return tuple(
        f"{key} is {now.get(key, 'not set')}; it was {before.get(key, 'not set')} at the last haop up ({by}, {at})"
        for key in differing
    )


def remember(project: Project) -> None:
    """Record the current programs, for the next call of `changes`."""
    at = SYSTEM_CLOCK.now().astimezone().strftime("%Y-%m-%d %H:%M")
    record = {"by": actor(), "at": at, "programs": dict(_programs(project))}
    state_file.write(project.state / _RECORD, json.dumps(record), durable=False)


def _programs(project: Project) -> Iterator[tuple[str, str]]:
    spec = project.spec
    named = {"local.bindir": spec.local.bindir, "local.user": spec.local.user, "compose.image": spec.compose.image}
    for name, sidecar in spec.sidecars.items():
        named |= {f"{name}.{key}": program for key, program in sidecar.programs.items()}
    if spec.compose.init_scripts:
        named["compose.init_scripts"] = _checksum(project.root / spec.compose.init_scripts)
    named |= {f"postgres.parameters.{name}": spec.parameters.get(name) for name in _PROGRAM_SETTINGS}
    yield from ((key, value) for key, value in named.items() if value)


def _checksum(folder: Path) -> str:
    """The name of a folder, with a checksum of its files."""
    checksum = hashlib.sha256()
    for path in sorted(folder.glob("*")):
        if path.is_file():
            is_dump = (stat := path.stat()).st_size > _DUMP_BYTES or not os.access(path, os.R_OK)
            content = f"{stat.st_size} {stat.st_mtime_ns}".encode() if is_dump else path.read_bytes()
            checksum.update(f"{path.name}\0".encode() + content)
    return f"{folder.name} ({checksum.hexdigest()[:12]})"
