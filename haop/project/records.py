"""Moves the records that commands share with the guard between `.haop` and the cluster's home.

Links in `.haop` lead to those that people look for. haop does not write through them; an earlier release does, and so
takes the same locks.
"""

import fcntl
import logging
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from haop.project import placement
from haop.state.core.configuration import PLACEMENT
from haop.state.core.operations import EVENTS
from haop.system import state_file
from haop.system.files import sync_folder

_LOG = logging.getLogger(__name__)

APPLIED = "applied"
KNOWN_PASSWORD = "secrets/superuser_password"  # noqa: S105 - the name of a file
HELD_PASSWORDS = "secrets/held_passwords.json"
AGREED_PASSWORDS = "secrets/agreed_passwords.json"  # the last ones that both `.env` and an adopted database had
RETIRED_PASSWORDS = "secrets/retired_passwords.json"
DATA_VERSION = "data-version"
ADOPTION, ARRIVAL, DEPARTURE = "adopt.json", "arriving.json", "moved.json"
_MIRRORED = (
    ADOPTION,
    ARRIVAL,
    DEPARTURE,
)  # the home's decide; `.haop` keeps a copy, for the loss of the home
_GATHERING, _GATHERED = "gathering", "gathered"  # in the home: during the move, and once it has the mirrored ones too
_LINKED = (APPLIED, "drills", EVENTS.name, "guard", "losses", "salvage")
_OTHERS = (
    f"{EVENTS.name}.1", f"{EVENTS.name}.2", AGREED_PASSWORDS, HELD_PASSWORDS, KNOWN_PASSWORD, PLACEMENT.name,
    DATA_VERSION, RETIRED_PASSWORDS, "link", "open.json", "replaced.json", "restoring",
    "trends.json", "upgrade.json", "upgrade-minor.json",
)  # fmt: skip
_LOCKS = {"lock", "acting", "promotion-held"}  # in `guard`: a lock belongs to its file


def is_link_to_home(path: Path) -> bool:
    """Whether this is one of haop's links, to the home of any cluster."""
    with suppress(OSError):
        return (
            path.name in _LINKED
            and (target := path.readlink()).match(f"{placement.HOMES}/*/{path.name}")
            and (".." not in target.parts)
        )
    return False


def linked_home(state: Path) -> Path | None:
    """The home to which the links in `.haop` lead."""
    return (state / APPLIED).readlink().parent if is_link_to_home(state / APPLIED) else None


def path(state: Path, records: Path, name: str) -> Path:
    """Where a record is, whether or not `gather` has run."""
    if (records / name).exists() or (records / _GATHERED).exists():
        return records / name
    return state / name


def are_gathered(state: Path, records: Path, *, is_own_folder: bool) -> bool:
    """Whether `gather` has nothing to do."""
    if _foreign_links(state, records):
        return False
    if records == state:
        return True
    if (records / _GATHERING).exists() or (is_own_folder and not (records / _GATHERED).exists()):
        return False
    return all((state / name).is_symlink() for name in _LINKED) and not _left(state)


def gather(state: Path, records: Path, *, is_own_folder: bool = True) -> None:
    """Move the records from `.haop` to a new home, and link them. Safe to repeat, also after a kill.

    That happens once. Records that appear in `.haop` later come from a backup or another machine, and are set aside.
    """
    if are_gathered(state, records, is_own_folder=is_own_folder):
        return
    for link in _foreign_links(state, records):
        link.unlink()
    if records == state:
        return
    with _exclusive(records):
        state.mkdir(mode=0o755, exist_ok=True)
        if not (state / APPLIED).is_symlink():  # the home has its own
            shutil.rmtree(state / APPLIED, ignore_errors=True)
        if is_new := is_new_home(records):
            state_file.replace(records / _GATHERING, b"")
            for each in _left(state):
                _move(each, records / each.relative_to(state))
        else:
            _set_aside(state)
        _link(state, records)
        if (is_new or is_own_folder) and not (records / _GATHERED).exists():  # a copy may be older than a move
            _mirror(state, records)
            state_file.replace(records / _GATHERED, b"")
        state_file.remove(records / _GATHERING)


def dissolve(home: Path, state: Path) -> None:
    """Move the records back to `.haop`, and delete the home with the applied copy."""
    with _exclusive(home):
        (home / APPLIED).rename(home / f".{APPLIED}")  # from here on the records are those of `.haop`
        sync_folder(home)
        gather(state, state)
        _mirror(home, state, replaces=True)
        for name in (*_OTHERS, *_LINKED):
            _move(home / name, state / name)
    shutil.rmtree(home)


def is_new_home(home: Path) -> bool:
    """Whether the records have yet to move there. 0.3.0 has left no marker, but the folder of the drills."""
    return (home / _GATHERING).exists() or not any((home / name).exists() for name in (_GATHERED, "drills"))


def _foreign_links(state: Path, records: Path) -> list[Path]:
    """Those of another cluster, or of the machine that this folder was copied from."""
    links = filter(is_link_to_home, (state / name for name in _LINKED))
    return [link for link in links if link.readlink() != records / link.name]


def _left(state: Path) -> list[Path]:
    paths = (state / name for name in (*_OTHERS, *_LINKED))
    return [each for each in paths if os.path.lexists(each) and not each.is_symlink()]


def _set_aside(state: Path) -> None:
    """They may have the only copy of saved WAL."""
    if stale := _left(state):
        folder = Path(tempfile.mkdtemp(prefix="stale-", dir=state))
        for each in stale:
            each.rename(folder / each.name)
        _LOG.warning("the cluster keeps its own records; those that came with this folder are in %s", folder)


def _link(state: Path, home: Path) -> None:
    for name in _LINKED:
        if name != EVENTS.name:  # programs that follow links fail on one that leads nowhere
            state_file.make_folder(home / name, mode=0o700)
        if not (state / name).is_symlink():
            (state / name).symlink_to(home / name)
    sync_folder(state)


def _mirror(source: Path, target: Path, *, replaces: bool = False) -> None:
    for name in _MIRRORED:
        if (source / name).is_file() and (replaces or not (target / name).exists()):
            state_file.replace(target / name, (source / name).read_bytes())


def _move(source: Path, target: Path) -> None:
    """Of two files with one name the newer one stays; two audit trails are joined."""
    if source.is_dir():
        state_file.make_folder(target, mode=source.stat().st_mode & 0o777)
        for each in source.iterdir():
            if each.name not in _LOCKS:
                _move(each, target / each.name)
        shutil.rmtree(source)
    elif source.is_file():
        if source.name == EVENTS.name and target.exists():
            known = {*target.read_bytes().splitlines(keepends=True)}
            with target.open("ab") as trail:
                trail.writelines(line for line in source.read_bytes().splitlines(keepends=True) if line not in known)
                trail.flush()
                os.fsync(trail.fileno())
        elif not target.exists() or target.stat().st_mtime < source.stat().st_mtime:
            state_file.make_folder(target.parent, mode=0o700)
            state_file.replace(target, source.read_bytes(), mode=source.stat().st_mode & 0o777)
            os.utime(target, ns=(source.stat().st_atime_ns, source.stat().st_mtime_ns))
        sync_folder(target.parent)
        state_file.remove(source)


@contextmanager
def _exclusive(folder: Path) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
