"""`haop render`: write stack/ from the current haop.toml. Files that were edited by hand are never overwritten."""

import difflib
import hashlib
import json
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from haop.errors import Refused
from haop.operations.cluster import Cluster
from haop.project import Project
from haop.runtimes.base import Unattended
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK

_MANIFEST = "rendered.json"


@dataclass(frozen=True, slots=True)
class Rendering:
    """The outdated files of `stack/`, with a unified diff of each."""

    diffs: Mapping[str, str]

    @property
    def stale(self) -> bool:
        """Whether a file is outdated."""
        return bool(self.diffs)


def compare(project: Project, files: Mapping[str, str]) -> Rendering:
    """The changes that writing these files would make."""
    diffs = {}
    for name, wanted in files.items():
        present = _read(project.stack / name)
        if present != wanted:
            old, new = (present or "").splitlines(keepends=True), wanted.splitlines(keepends=True)
            diffs[name] = "".join(difflib.unified_diff(old, new, f"stack/{name}", f"stack/{name} (haop.toml)"))
    return Rendering(diffs)


def edited(project: Project, changes: Rendering) -> tuple[str, ...]:
    """The files among these that were edited since haop wrote them."""
    manifest, texts = _manifest(project), {name: _read(project.stack / name) for name in changes.diffs}
    return tuple(name for name, text in texts.items() if text is not None and manifest.get(name) != _digest(text))


def refresh(cluster: Cluster) -> Rendering:
    """Write `stack/`, and the files with which Docker Compose can start it without haop.

    Raises:
        Refused: a file was edited by hand.
    """
    changes = write(cluster.project, cluster.stack())
    if isinstance(cluster.runtime, Unattended):
        cluster.runtime.provide(cluster.services())
    return changes


def write(project: Project, files: Mapping[str, str]) -> Rendering:
    """Write the outdated files. Returns what has changed.

    Raises:
        Refused: a file was edited by hand.
    """
    changes = compare(project, files)
    for name in edited(project, changes):
        raise Refused(
            f"stack/{name} was edited by hand; haop would change:\n{changes.diffs[name]}",
            hint=f"put your change into haop.toml, then remove stack/{name} and run: haop render",
        )
    if changes.stale:
        for folder in sorted(
            {project.stack / above for name in changes.diffs for above in PurePosixPath(name).parents}
        ):
            if not folder.exists():
                folder.mkdir()
                folder.chmod(0o755)  # whatever the umask is: the services' users read them
        for name in changes.diffs:
            mode = 0o755 if name.endswith(".sh") else 0o644  # readable for the servers' user
            state_file.replace(project.stack / name, files[name], mode=mode, durable=False)  # it can be rendered again
        state_file.replace(project.state / _MANIFEST, json.dumps({name: _digest(text) for name, text in files.items()}))
        project.record("render", "done", at=SYSTEM_CLOCK.now(), detail=summary(changes.diffs))
    return changes


def update(project: Project, name: str, text: str) -> None:
    """Write one script, and leave the other files for `haop up`.

    Raises:
        Refused: it was edited by hand.
    """
    others = _manifest(project)
    write(project, {name: text})
    state_file.replace(project.state / _MANIFEST, json.dumps(others | {name: _digest(text)}))


def summary(names: Collection[str]) -> str:
    """The names of files in one line, with the files of each folder only counted.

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


def _manifest(project: Project) -> dict[str, str]:
    try:
        return dict(json.loads((project.state / _MANIFEST).read_text(encoding="utf-8")))
    except (OSError, ValueError):
        return {}


def _read(path: Path) -> str | None:
    try:
        return path.read_text(encoding="utf-8")
    except FileNotFoundError:
        return None


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
