"""The guard as an `@reboot` line of the crontab, where systemd cannot start it.

The line runs a script in the project. Only a program can read a crontab, so `haop status` reads a record of the line,
which `verify` removes if the line is gone.
"""

import shlex
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from haop.core.project import Project
from haop.core.state import mirror
from haop.errors import CommandFailed, Refused
from haop.guard import private_file, process
from haop.guard.records import BOOT_SCRIPT, CRON_FOLDER
from haop.system import pids
from haop.system.programs import run

_MOUNT_SECONDS = 600


def is_available() -> bool:
    return shutil.which("crontab") is not None


def is_running() -> bool:
    """Return whether a cron daemon runs on this machine."""
    return pids.any_named("cron", "crond")


def is_installed(project: Project) -> bool:
    """Return whether `install` has run in this folder, not in one that it was copied from. Starts no program."""
    return CRON_FOLDER.read_if_intact(project) == bytes(project.root)


def _line(project: Project) -> str:
    """Return the line of the crontab.

    It waits for the project's file system, which may be mounted after cron has started.

    Raises:
        Refused: the path has a control character, or a backslash, which each cron reads differently.
    """
    if not str(project.root).isprintable() or "\\" in str(project.root):
        raise Refused(f"a crontab cannot hold the path {str(project.root)!r}", hint="rename the folder")
    return (
        f"@reboot f={_quoted_script(project)}; "
        f'for i in $(seq {_MOUNT_SECONDS}); do test -r "$f" && exec sh "$f"; sleep 1; done # haop guard install'
    )


def install(project: Project) -> None:
    """Write the script, and add the line to this user's crontab; safe to repeat. An edited line is kept.

    Raises:
        Refused: see `_line`; or the script was edited.
        CommandFailed: crontab refuses; nothing is installed then.
    """
    wanted, lines = _line(project), _read()
    exports = (
        f"export {name}={shlex.quote(value)}\n"
        for name, value in process.inherited_environment().items()
        if name.isascii() and name.isidentifier() and value.isprintable()
    )
    command = f"exec {shlex.join(process.argv(project))} >>{shlex.quote(str(process.log(project)))} 2>&1\n"
    private_file.write(BOOT_SCRIPT.path(project), f"{''.join(exports)}umask 077\ncd /\n{command}")
    mirror.copy_or_warn(BOOT_SCRIPT.path(project))
    if not any(_is_ours(project, each) for each in lines):
        _write([*lines, wanted])
    CRON_FOLDER.write(project, bytes(project.root))


def uninstall(project: Project) -> bool:
    """Remove the line and the script. Returns whether there was a line.

    Raises:
        CommandFailed: crontab refuses.
    """
    lines = _read() if is_available() else []
    others = [each for each in lines if not _is_ours(project, each)]
    if others != lines:
        _write(others)
    CRON_FOLDER.remove(project)
    BOOT_SCRIPT.remove(project)
    return others != lines


def is_edited(project: Project) -> bool:
    """Return whether the owner has changed the line or the script. Raises `CommandFailed`."""
    lines = [line for line in (_read() if is_available() else []) if _is_ours(project, line)]
    return private_file.is_edited(BOOT_SCRIPT.path(project)) or any(line != _line(project) for line in lines)


def verify(project: Project) -> None:
    """Remove the record if the crontab no longer starts the guard, as after `crontab -r` or on another machine."""
    if not is_installed(project):
        return
    with suppress(CommandFailed, OSError):  # unknown: the record stays
        if not (is_available() and _script(project).exists() and any(_is_ours(project, each) for each in _read())):
            CRON_FOLDER.remove(project)


def program(project: Project) -> str | None:
    """Return the Python that the script starts."""
    with suppress(OSError, IndexError, ValueError):
        return shlex.split(_script(project).read_text(encoding="utf-8").splitlines()[-1])[1]
    return None


def _script(project: Project) -> Path:
    """Return the boot script's path in the project folder, which the crontab has, wherever the records are."""
    return project.root / BOOT_SCRIPT.in_project


def _quoted_script(project: Project) -> str:
    """Return the boot script's path, quoted for the crontab.

    For cron an unescaped % ends the command (crontab(5)).
    """
    return shlex.quote(str(_script(project))).replace("%", r"\%")


def _is_ours(project: Project, text: str) -> bool:
    return not text.lstrip().startswith("#") and f"f={_quoted_script(project)};" in text


def _read() -> list[str]:
    """Return the lines of this user's crontab.

    Raises:
        CommandFailed: it cannot be read completely, so it must not be replaced.
    """
    try:
        text = run(("crontab", "-l")).stdout
    except CommandFailed as error:
        # crontab has one exit code for all failures. The second text is that of BusyBox.
        if "no crontab for" in error.output or ("can't open" in error.output and "No such file" in error.output):
            return []
        raise
    if "\N{REPLACEMENT CHARACTER}" in text:
        raise CommandFailed("the crontab is not UTF-8, and haop would damage it", hint="correct it: crontab -e")
    return text.removesuffix("\n").split("\n") if text else []


def _write(lines: list[str]) -> None:
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", dir="/tmp") as file:  # Debian's crontab cuts long paths
        file.writelines(f"{each}\n" for each in lines)
        file.flush()
        run(("crontab", file.name))
    with suppress(CommandFailed):  # only root may open the folder of the crontabs, so flush its file system
        run(("sync", "-f", "/var/spool"))
