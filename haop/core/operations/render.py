"""`haop render`: write stack/ from the current haop.toml. Files that were edited by hand are never overwritten.

Also records the programs that haop.toml names, so that `haop up` can report a changed one before it runs it.
"""

import difflib
import hashlib
import logging
import os
import tempfile
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from haop.core.cluster import Cluster
from haop.core.operations import placement
from haop.core.project import Project, actor, applied, rendering
from haop.core.state.records.configuration import EDITED_STACK, PROGRAMS, RENDERED_DIGESTS, Programs
from haop.errors import Refused
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import NO_PROGRESS, Progress

_LOG = logging.getLogger(__name__)

_DUMP_BYTES = 2**24  # larger files are dumps: compared by size and time only, because reading them takes long
# PostgreSQL settings that name a program or a library.
_PROGRAM_SETTINGS = (
    "archive_cleanup_command", "archive_command", "archive_library", "dynamic_library_path", "jit_provider",
    "local_preload_libraries", "recovery_end_command", "session_preload_libraries", "shared_preload_libraries",
    "ssl_passphrase_command",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Rendering:
    """The outdated files of `stack/`, with a unified diff of each."""

    diffs: Mapping[str, str]

    @property
    def stale(self) -> bool:
        """Whether a file of `stack/` is missing, or differs from the text that haop renders."""
        return bool(self.diffs)


def compare(project: Project, files: Mapping[str, str]) -> Rendering:
    """Return a unified diff for each of `files` (texts by name) that is missing from `stack/` or differs there.

    Writes nothing, and ignores the other files of `stack/`.
    """
    diffs = {}
    for name, wanted in files.items():
        present = _read(project.stack / name)
        if present != wanted:
            old, new = (present or "").splitlines(keepends=True), wanted.splitlines(keepends=True)
            diffs[name] = "".join(difflib.unified_diff(old, new, f"stack/{name}", f"stack/{name} (haop.toml)"))
    return Rendering(diffs)


def edited(project: Project, changes: Rendering) -> tuple[str, ...]:
    """Return the outdated files of `stack/` that were edited by hand since haop wrote them."""
    manifest, texts = _manifest(project), {name: _read(project.stack / name) for name in changes.diffs}
    others = {name: text for name, text in texts.items() if text is not None and manifest.get(name) != _digest(text)}
    changed = (name for name, text in others.items() if not rendering.is_unedited(text))
    return tuple(name for name in changed if not state_file.is_blank(project.stack / name))


def check(project: Project, files: Mapping[str, str]) -> Rendering:
    """Return the diffs that writing `files` to `stack/` would make, or refuse if it would overwrite a manual edit.

    Raises:
        Refused: a file was edited by hand.
    """
    changes = compare(project, files)
    for name in edited(project, changes):
        raise Refused(
            f"stack/{name} was edited by hand; haop would change:\n{changes.diffs[name]}",
            hint=f"put your change into haop.toml, then remove stack/{name} and run: haop render",
        )
    return changes


def refresh(cluster: Cluster, progress: Progress = NO_PROGRESS) -> Rendering:
    """Write `stack/`, and the files with which Docker Compose can start it without haop.

    Raises:
        Refused: a file was edited by hand.
    """
    cluster = placement.for_render(cluster)
    changes = write_stack(cluster, progress)
    if cluster.deployment.has_service_network:
        applied.stage(cluster.project, cluster.runtime.applied_files)
    if cluster.deployment.in_containers:
        cluster.runtime.provide(cluster.services())
    return changes


def write_stack(cluster: Cluster, progress: Progress, *, is_urgent: bool = False) -> Rendering:
    """Render the cluster's files into `stack/`, and return the changes.

    Files that were edited by hand are moved away if the configuration is the applied one, or with `is_urgent`.

    Raises:
        Refused: otherwise, if a file was edited by hand.
    """
    project, files = cluster.project, cluster.stack()
    if (project.is_applied or is_urgent) and (names := edited(project, compare(project, files))):
        state_file.make_folder(project.dot_haop)
        kept = Path(tempfile.mkdtemp(prefix=EDITED_STACK.named("").name, dir=project.dot_haop))
        with progress.step(f"move the edited {summary(names)} from stack/ to {kept.relative_to(project.root)}"):
            for name in names:
                state_file.replace(kept / name, (project.stack / name).read_bytes())
                state_file.remove(project.stack / name)
        if progress is NO_PROGRESS:
            _LOG.warning("the edited files of stack/ are in %s", kept)
    return write(project, files)


def write(project: Project, files: Mapping[str, str]) -> Rendering:
    """Write each of `files` (texts by name) that is missing from `stack/` or differs there, and return the diffs.

    Raises:
        Refused: a file was edited by hand.
    """
    changes = check(project, files)
    if changes.stale:
        for folder in sorted(
            {project.stack / parent for name in changes.diffs for parent in PurePosixPath(name).parents}
        ):
            if not folder.exists():
                state_file.make_folder(folder)
                folder.chmod(0o755)  # regardless of the umask: the services' users read them
        for name in changes.diffs:
            mode = 0o755 if name.endswith(".sh") else 0o644  # readable for the servers' user
            # A file that a power cut has emptied is rendered again.
            state_file.replace(project.stack / name, files[name], mode=mode, durable=False)
    # A file that is not rendered this time stays in `stack/`, and a later version may render it differently.
    manifest = _manifest(project)
    digests = {name: digest for name, digest in manifest.items() if (project.stack / name).exists()}
    digests |= {name: _digest(text) for name, text in files.items()}
    if digests != manifest:  # also without a change: a checkout may have brought the files
        RENDERED_DIGESTS.write(project, digests)
    if changes.stale:
        project.record("render", "done", at=SYSTEM_CLOCK.now(), detail=summary(changes.diffs))
    return changes


def update(project: Project, name: str, text: str) -> None:
    """Write one script of `stack/`, and leave the other files for `haop up`.

    Raises:
        Refused: it was edited by hand.
    """
    write(project, {name: text})


def summary(names: Collection[str]) -> str:
    """Return the names of files in one line, with the files of each folder only counted.

    >>> summary(["compose.yaml", "app/a.py", "app/haop/b.py", "node.sh"]), summary([f"app/{n}" for n in range(3)])
    ('compose.yaml, node.sh, app/ (2 files)', 'app/ (3 files)')
    """
    folders = Counter(name.partition("/")[0] for name in names if "/" in name)
    return ", ".join(
        [
            *(name for name in names if "/" not in name),
            *(f"{folder}/ ({count} files)" for folder, count in folders.items()),
        ]
    )


def changed_programs(project: Project) -> tuple[str, ...]:
    """Return a line for each image, program or library of `haop.toml` that has changed since the last `haop up`."""
    if not (last := PROGRAMS.read_if_intact(project)):
        return ()
    before, by, at = dict(last.programs), last.by, last.at
    now = dict(_programs(project))
    differing = [key for key in (before | now) if before.get(key) != now.get(key)]
    return tuple(
        f"{key} is {now.get(key, 'not set')}; it was {before.get(key, 'not set')} at the last haop up ({by}, {at})"
        for key in differing
    )


def remember_programs(project: Project) -> None:
    """Record the images, programs and libraries that `haop.toml` names, for `changed_programs`."""
    at = SYSTEM_CLOCK.now().astimezone().strftime("%Y-%m-%d %H:%M")
    PROGRAMS.write(project, Programs(actor(), at, dict(_programs(project))))


def _manifest(project: Project) -> dict[str, str]:
    return RENDERED_DIGESTS.read_if_intact(project) or {}


def _read(path: Path) -> str | None:
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError:
        return None


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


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
    """Return the name of a folder, with a checksum of its files."""
    checksum = hashlib.sha256()
    for path in sorted(folder.glob("*")):
        if path.is_file():
            is_dump = (stat := path.stat()).st_size > _DUMP_BYTES or not os.access(path, os.R_OK)
            content = f"{stat.st_size} {stat.st_mtime_ns}".encode() if is_dump else path.read_bytes()
            checksum.update(f"{path.name}\0".encode() + content)
    return f"{folder.name} ({checksum.hexdigest()[:12]})"
