"""Moves the records that commands share with the guard between `.haop` and the cluster's home.

Links in `.haop` lead to those that people look for. haop does not write through them; an earlier release does, and so
takes the same locks.
"""

import fcntl
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from haop.project import event_log, placement
from haop.system import state_file

APPLIED = "applied"
KNOWN_PASSWORD = "secrets/superuser_password"  # noqa: S105 - the name of a file
HELD_PASSWORDS = "secrets/held_passwords.json"
AGREED_PASSWORDS = "secrets/agreed_passwords.json"  # the last ones that both `.env` and an adopted database had
_LINKED = (APPLIED, "drills", event_log.NAME, "guard", "losses", "salvage")
_OTHERS = (
    f"{event_log.NAME}.1", f"{event_log.NAME}.2", AGREED_PASSWORDS, HELD_PASSWORDS, KNOWN_PASSWORD, placement.FILE,
    "link", "open.json", "replaced.json", "restoring", "trends.json", "upgrade.json", "upgrade-minor.json",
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


def gather(state: Path, records: Path) -> None:
    """Move what is left in `.haop` to the records' folder, and link it. Safe to repeat, also after a kill."""
    for name in _LINKED:  # of another cluster, or of the machine that this folder was copied from
        if is_link_to_home(link := state / name) and (records == state or link.readlink() != records / name):
            link.unlink()
    if records == state:
        return
    if all((state / name).is_symlink() for name in _LINKED) and not any((state / name).exists() for name in _OTHERS):
        return
    with _exclusive(records):
        state.mkdir(mode=0o755, exist_ok=True)
        if not (state / APPLIED).is_symlink():  # the home has its own
            shutil.rmtree(state / APPLIED, ignore_errors=True)
        for name in (*_OTHERS, *_LINKED):
            if not (state / name).is_symlink():
                _move(state / name, records / name)
                if name in _LINKED:
                    if name != event_log.NAME:  # programs that follow links fail on one that leads nowhere
                        state_file.make_folder(records / name, mode=0o700)
                    (state / name).symlink_to(records / name)
        state_file.sync_folder(state)


def dissolve(home: Path, state: Path) -> None:
    """Move the records back to `.haop`, and delete the home with the applied copy."""
    with _exclusive(home):
        (home / APPLIED).rename(home / f".{APPLIED}")  # from here on the records are those of `.haop`
        state_file.sync_folder(home)
        gather(state, state)
        for name in (*_OTHERS, *_LINKED):
            _move(home / name, state / name)
    shutil.rmtree(home)


def _move(source: Path, target: Path) -> None:
    """Of two files with one name the newer one stays; two audit trails are joined."""
    if source.is_dir():
        state_file.make_folder(target, mode=source.stat().st_mode & 0o777)
        for each in source.iterdir():
            if each.name not in _LOCKS:
                _move(each, target / each.name)
        shutil.rmtree(source)
    elif source.is_file():
        if source.name == event_log.NAME and target.exists():
            known = {*target.read_bytes().splitlines(keepends=True)}
            with target.open("ab") as trail:
                trail.writelines(line for line in source.read_bytes().splitlines(keepends=True) if line not in known)
                trail.flush()
                os.fsync(trail.fileno())
        elif not target.exists() or target.stat().st_mtime < source.stat().st_mtime:
            state_file.make_folder(target.parent, mode=0o700)
            state_file.replace(target, source.read_bytes(), mode=source.stat().st_mode & 0o777)
            os.utime(target, ns=(source.stat().st_atime_ns, source.stat().st_mtime_ns))
        state_file.sync_folder(target.parent)
        state_file.remove(source)


@contextmanager
def _exclusive(folder: Path) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
