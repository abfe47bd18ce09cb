"""What users do to a project's folder while its cluster runs."""

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests import support
from tests.copies import copy_of

EDITED = "edited"
BROKEN = "broken"
COPIED = "copied"
UNPACKED = "unpacked"  # an older backup, in another place
OVERWRITTEN = "overwritten"  # the same backup, over the cluster's own folder
STATES = (EDITED, BROKEN, COPIED, UNPACKED, OVERWRITTEN)

# Only the applied configuration has these values. The edit and the older backup have the others.
APPLIED = {"durability": "sync", "work_mem": "7MB", "password": "secret-that-is-applied"}
NOT_APPLIED = {"durability": "async", "work_mem": "5MB", "password": "secret-of-the-folder"}
CHANGED_KEYS = ("cluster.durability", "cluster.sync_strict", "postgres.parameters.work_mem", "DATABASE_PASSWORD")


def configure(root: Path, *, durability: str, work_mem: str, password: str) -> None:
    """Write these values into the user's files; `sync` is strict."""
    _set(root / "haop.toml", "durability = ", f'"{durability}"')
    _set(root / "haop.toml", "sync_strict = ", str(durability == "sync").lower())
    _set(root / "haop.toml", "work_mem = ", f'"{work_mem}"')
    _set(root / ".env", "DATABASE_PASSWORD=", password)


def back_up(root: Path) -> None:
    """Archive the folder. Links are followed, so the archive has the records of the home as real files."""
    options = ("--dereference", "--hard-dereference", "--exclude=.haop/local", "--exclude=.haop/postgres-*")
    done = subprocess.run(("tar", "-cf", _archive(root), *options, "."), cwd=root, check=False)
    assert done.returncode < 2  # 1: the guard wrote a file meanwhile


@contextmanager
def in_state(state: str, root: Path) -> Iterator[Path]:
    """A folder of the cluster in that state. Afterwards the own folder is as it was, and no other is left."""
    with support.folder() as scratch:
        if state == COPIED:
            yield copy_of(root, scratch / root.name)
        elif state == UNPACKED:
            _unpack(root, scratch, ["."])
            yield scratch
        else:
            with _spoiled(state, root, scratch):
                yield root


@contextmanager
def _spoiled(state: str, root: Path, saved: Path) -> Iterator[None]:
    names = ["./haop.toml", "./.env", "./stack"]
    if state == OVERWRITTEN and (root / ".haop/applied").is_symlink():  # without a home, `.haop` is the cluster itself
        names.append("./.haop")
    else:
        names.append("./.haop/rendered.json")  # or `stack/` would count as edited by hand
    subprocess.run(("cp", "-a", "--parents", *names, saved), cwd=root, check=True)
    if state == EDITED:
        configure(root, **NOT_APPLIED)
    elif state == BROKEN:
        (root / "haop.toml").write_text("[cluster\n")
        (root / ".env").write_text("<<<<<<< HEAD\n")
    else:
        _unpack(root, root, names)
    try:
        yield
    finally:
        for name in names:
            if (root / name).is_dir():
                shutil.rmtree(root / name)
            (saved / name).replace(root / name)


def _unpack(root: Path, target: Path, names: list[str]) -> None:
    """With new times, as `cp -r` and `scp` give them: the stale files look newer than the cluster's."""
    subprocess.run(("tar", "-xf", _archive(root), "--touch", *names), cwd=target, check=True)


def _archive(root: Path) -> Path:
    return root.with_suffix(".tar")


def _set(path: Path, start: str, value: str) -> None:
    text, count = re.subn(rf"(?m)^(# )?{start}.*", start + value, path.read_text())
    assert count == 1, start
    path.write_text(text)
