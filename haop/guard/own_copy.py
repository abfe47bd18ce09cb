"""The copy of haop and its libraries from which a guard runs if it is a process, so that no update can break it.

Python loads modules, and haop its queries and templates, only when they are needed: perhaps after a fence. A copy is a
virtual environment, so the programs that the guard starts with `sys.executable` run from it, too. What the copy lacks,
such as PostgreSQL's wheel, is still found in the installation.

All guards of a user share the copies in `~/.local/state/haop/guard`. Each process holds a shared lock on its copy, and
a guard that starts removes the copies that nobody holds.
"""

import errno
import fcntl
import hashlib
import json
import os
import pwd
import re
import shutil
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from haop.errors import HaopError
from haop.system import package, privileges
from haop.system.clock import boot_id
from haop.system.files import PACKAGE, shipped
from haop.system.tolerance import tolerated

_ORIGIN = "haop-origin.json"  # It is written last, so only a complete copy has it.
_LOCK = "lock"
_PYTHON = "bin/python"
_EXTRAS = ("psycopg-binary",)
_FREE_BYTES = 2**28  # A copy takes about 80 MB, and must leave room for the servers on that disk.
# Libraries with machine code may not work in another folder, or on a file system that is mounted with `noexec`.
_TRIAL = "import haop.cli.guard_watch, haop.guard.loop, cryptography.x509, yaml"


def restart_in_copy(arguments: Sequence[str]) -> None:
    """Replace this process by the Python of a copy, with these arguments.

    It returns if this process already runs from a copy, or if none can be made: such a guard is better than none.
    """
    if of_this_process():
        return
    with tolerated("the guard runs without its own copy of haop", HaopError, OSError, KeyError, ValueError):
        # HOME may be that of another user, as after sudo.
        copy, lock = obtain(Path(pwd.getpwuid(os.geteuid()).pw_dir, ".local/state/haop/guard"))
        os.set_inheritable(lock, True)  # noqa: FBT003 - it has no keyword
        # The folders of PYTHONPATH would come before the copy.
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        os.execve(copy / _PYTHON, [str(copy / _PYTHON), *arguments], environment)  # noqa: S606 - haop's own Python


def obtain(copies: Path) -> tuple[Path, int]:
    """Return a copy of this installation in the folder `copies`, and the descriptor of a lock that preserves it.

    Raises:
        OSError: the folder cannot be written, or its disk is nearly full.
        HaopError: other users could change the copy, or it does not work.
    """
    _make_private_folder(copies := copies.resolve())
    with (copies / _LOCK).open("a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        prefix = _name_prefix()
        copy = next(filter(is_up_to_date, copies.glob(f"{prefix}*")), None)
        for other in copies.iterdir():
            if other != copy and other.is_dir():
                _remove_if_unused(other)
        copy = copy or _create(copies / f"{prefix}{os.urandom(4).hex()}")
        lock = os.open(copy / _LOCK, os.O_RDONLY)
        fcntl.flock(lock, fcntl.LOCK_SH)
        return copy, lock


def of_this_process() -> Path | None:
    """Return the copy from which this process runs; None if it runs from an installation."""
    return Path(sys.prefix) if Path(sys.prefix, _ORIGIN).exists() else None


def installed_python() -> str:
    """Return the Python of the installation, also in a process that runs from a copy of it."""
    copy = of_this_process()
    return str(json.loads((copy / _ORIGIN).read_bytes())["python"]) if copy else sys.executable


def is_up_to_date(copy: Path) -> bool:
    """Return whether a copy is complete, and each of its libraries is still installed in the same version."""
    with suppress(FileNotFoundError, ValueError):
        return all(map(os.path.exists, json.loads((copy / _ORIGIN).read_bytes())["libraries"]))
    return False


def _make_private_folder(folder: Path) -> None:
    """Create a folder whose content only this user and root can change, because this user will run it."""
    for part in (*reversed(folder.parents), folder):
        if not part.exists():
            part.mkdir(mode=0o700, exist_ok=True)
        status = part.stat()
        is_shared = privileges.is_writable_by_others(status) and not (status.st_mode & 0o1000 and part != folder)
        if is_shared or status.st_uid not in {0, os.geteuid()}:
            raise HaopError(f"other users can change {part}")


def _name_prefix() -> str:
    """Return how the names of this installation's copies begin.

    A copy is not flushed to the disk, so it counts only until the next boot.
    """
    identity = (package.digest(), sys.executable, sys.version, _search_path(), boot_id())
    return f"{hashlib.sha256(ascii(identity).encode()).hexdigest()[:12]}-"


def _search_path() -> list[str]:
    """Return the folders with the installation's modules, without the working directory that Python may have added."""
    return sys.path if sys.flags.safe_path else sys.path[1:]


def _remove_if_unused(copy: Path) -> None:
    with suppress(OSError), (copy / _LOCK).open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        (copy / _ORIGIN).unlink(missing_ok=True)  # A kill must not leave a part that counts as complete.
        shutil.rmtree(copy)


def _create(copy: Path) -> Path:
    import venv  # noqa: PLC0415 - `haop status` loads this module

    from haop.system.programs import run  # noqa: PLC0415 - it would delay each start of a guard

    if shutil.disk_usage(copy.parent).free < _FREE_BYTES:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(copy.parent))
    try:
        venv.create(copy, symlinks=True)
        packages = next(copy.glob("lib/*/site-packages"))
        for source, name in ((PACKAGE, ""), *((shipped(name), name) for name in ("templates", "compose"))):
            shutil.copytree(source, packages / "haop" / name, dirs_exist_ok=True)
        libraries = [str(metadata) for metadata in _copy_libraries(packages)]
        (copy / _LOCK).touch()
        # Python runs this line at each start. A child of the guard may outlive the guard and its lock.
        hold = f"import fcntl, os; fcntl.flock(os.open({str(copy / _LOCK)!a}, os.O_RDONLY), fcntl.LOCK_SH)"
        (packages / "haop.pth").write_text(f"{hold}\nimport sys; sys.path += {_search_path()!a}\n", encoding="ascii")
        run((str(copy / _PYTHON), "-P", "-c", _TRIAL), cwd=Path("/"))
        (copy / _ORIGIN).write_text(json.dumps({"python": sys.executable, "libraries": libraries}), encoding="ascii")
    except BaseException:
        shutil.rmtree(copy, ignore_errors=True)
        raise
    return copy


def _copy_libraries(packages: Path) -> Iterator[Path]:
    """Copy the installed libraries that haop requires. Yield their folders of metadata, whose names have the version.

    Hard links would be faster, but a `chown -R` of the home would then change the installation.
    """
    for top in sorted(_library_entries()):
        if top.is_dir():
            shutil.copytree(top, packages / top.name, dirs_exist_ok=True)
        elif top.is_file():
            shutil.copy2(top, packages)
        if top.suffix in {".dist-info", ".egg-info"}:
            yield top


def _library_entries() -> set[Path]:
    """Return the files and folders in `site-packages` that belong to haop's requirements, and to theirs."""
    from importlib import metadata  # noqa: PLC0415 - `haop status` loads this module

    entries, names = set[Path](), ["haop", *_EXTRAS]
    for name in names:  # The list grows meanwhile.
        with suppress(metadata.PackageNotFoundError):  # It is optional, or for another platform.
            library = metadata.distribution(name)
            required = (re.split(r"[^\w.-]", line)[0] for line in library.requires or () if "extra ==" not in line)
            names += set(required).difference(names)
            tops = {file.parts[0] for file in library.files or ()} - {"..", "__pycache__", "/"}
            entries |= {Path(str(library.locate_file(top))) for top in tops if name != "haop"}
    return entries
