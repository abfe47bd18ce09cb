"""Drops root's privileges for programs and files of another user, and refuses projects that others can change."""

import ctypes
import grp
import os
import pwd
import shlex
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from haop.errors import Refused

_CALLER = os.geteuid()


@dataclass(frozen=True, slots=True)
class RunAs:
    """The unprivileged user who runs a program."""

    name: str
    uid: int
    gid: int

    @property
    def switches(self) -> bool:
        """Whether haop itself runs as another user."""
        return self.uid != os.geteuid()

    @contextmanager
    def files(self) -> Iterator[None]:
        """Use this user's rights for all file access of this thread.

        A symbolic link that this user has created then cannot lead root to files that the user may not access. Signals,
        ports and started programs are not affected. Do not yield or import anything within this block: it would be
        read with these rights, too.

        Raises:
            Refused: haop runs as root, and this system cannot do that.
        """
        if not self.switches:
            yield
            return
        set_user, set_group = _setfsuid_functions()
        before = set_user(_QUERY), set_group(_QUERY)
        try:
            set_group(self.gid)
            set_user(self.uid)
            if (set_user(_QUERY), set_group(_QUERY)) != (self.uid, self.gid):
                raise Refused(f"root cannot switch to user '{self.name}'", hint=f"run haop as user '{self.name}'")
            yield
        finally:
            set_user(before[0])
            set_group(before[1])


def controlling_user(path: Path) -> RunAs | None:
    """Return the user, other than root, who can change or replace a path: the owner of it or of a parent folder."""
    for part in (*reversed(path.parents), path):
        with suppress(FileNotFoundError):
            if (status := part.stat()).st_uid:
                return _user_of(status)
    return None


def _user_of(status: os.stat_result) -> RunAs:
    """Return the user who owns a file.

    A user ID without an account, as in rootless containers, gets its number as the name.
    """
    try:
        entry = pwd.getpwuid(status.st_uid)
    except KeyError:
        return RunAs(str(status.st_uid), status.st_uid, status.st_gid)
    return RunAs(entry.pw_name, entry.pw_uid, entry.pw_gid)


def become_owner(folder: Path, *more: Path) -> str | None:
    """Switch permanently from root to the owner of a folder that does not belong to root; returns the user's name.

    The owner may have put files there that root would read, write or run. With the owner's own rights that is harmless.

    Args:
        folder: the folder of an existing or new project; its path has no symbolic link.
        more: other files that control what haop does.

    Raises:
        Refused: that user has no account, cannot run this haop, or does not own the files that haop created there.
    """
    theirs = ((path, user) for path in (folder, *more) if (user := controlling_user(path)))
    if os.geteuid() != 0 or not (first := next(theirs, None)):
        return None
    (path, user), where = first, shlex.quote(str(folder))
    if user.name.isdecimal():
        hint = f"if the folder is yours: chown -R root {where}"
        raise Refused(f"user ID {user.name} can change {path}, but has no account on this machine", hint=hint)
    hint = f"stop what runs there (pgrep -af {where} lists it), then: chown -R {user.name} {where}"
    for name in (".env", ".haop", ".haop/local"):
        with suppress(FileNotFoundError):
            if (folder / name).lstat().st_uid != user.uid:
                raise Refused(f"{user.name} can change {path}, but {name} in it belongs to another user", hint=hint)
    try:
        with user.files():
            os.listdir(Path(__file__).parents[1])  # noqa: PTH208 - checks only the permission
            os.listdir(Path(os.__file__).parent)  # noqa: PTH208
    except PermissionError:
        hint = f"let {user.name} read {Path(__file__).parents[1]}, or move the folder to where only root can change it"
        raise Refused(f"{user.name}, who can change {path}, cannot run this haop", hint=hint) from None
    os.initgroups(user.name, user.gid)
    os.setgid(user.gid)
    os.setuid(user.uid)
    os.environ |= {"HOME": pwd.getpwuid(user.uid).pw_dir, "USER": user.name, "LOGNAME": user.name}
    return user.name


def switched_user() -> str | None:
    """Return the name of the user to whom `become_owner` has switched; None if it has not."""
    return None if os.geteuid() == _CALLER else pwd.getpwuid(os.geteuid()).pw_name


def require_trusted(folder: Path, *names: str) -> None:
    """Refuse a project in which other users, except root, can control what haop does.

    Args:
        folder: the project's folder; it may not exist yet.
        names: the files in it that control haop; they may be missing.

    Raises:
        Refused: a file belongs to another user, or haop runs as root and other users can write there.
    """
    me = os.geteuid()
    theirs = controlling_user(folder) if me == 0 else None  # root acts for the folder's owner
    trusted = {0, me, theirs.uid if theirs else me}
    for path in (folder, *(folder / name for name in names)):
        with suppress(FileNotFoundError):
            if (status := path.lstat()).st_uid not in trusted:
                name = _user_of(status).name
                raise Refused(
                    f"{path} belongs to {name}, who could use haop to run programs as you",
                    hint=f"run haop as {name}, or in a folder of your own",
                )
    if me == 0 and not theirs:
        for part in filter(Path.exists, (*(folder / name for name in names), folder, *folder.parents)):
            status = part.stat()
            if is_writable_by_others(status) and not (status.st_mode & stat.S_ISVTX and part in folder.parents):
                raise Refused(
                    f"other users can write to {part}, and haop as root would run their files",
                    hint=f"chmod go-w {shlex.quote(str(part))}",
                )


def is_writable_by_others(status: os.stat_result) -> bool:
    """Return whether users other than the owner and root can write to the file.

    A group counts if it has other members.
    """
    if status.st_mode & stat.S_IWOTH:
        return True
    if not status.st_mode & stat.S_IWGRP or not status.st_gid:
        return False
    with suppress(KeyError):
        members = {
            *grp.getgrgid(status.st_gid).gr_mem,
            *(one.pw_name for one in pwd.getpwall() if one.pw_gid == status.st_gid),
        }
        return bool(members - {"root", _user_of(status).name})
    return False


_QUERY = 2**32 - 1  # not a valid user ID: setfsuid changes nothing and returns the current one


@cache
def _setfsuid_functions() -> tuple[Callable[[int], int], Callable[[int], int]]:
    """Return Linux's `setfsuid` and `setfsgid`.

    A thread with another user's ID loses root's file rights (setfsuid(2)).
    """
    with suppress(PermissionError):
        os.setgroups([])  # root needs no groups, and they would still give access to files
    library = ctypes.CDLL(None)
    try:
        calls = library.setfsuid, library.setfsgid
    except AttributeError as error:
        raise Refused("haop cannot run as root on this system", hint="run haop as an ordinary user") from error
    for each in calls:
        each.argtypes, each.restype = (ctypes.c_uint32,), ctypes.c_uint32
    return calls
