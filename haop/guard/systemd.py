"""The guard as a systemd unit: systemd starts it at boot, and again if it is killed.

At most one guard is running: a guard that `haop up` started in the background is stopped first, and `haop up` does not
replace the guard of the unit. After a change of haop.toml `haop up` does replace it, until the next boot.
"""

import os
import pwd
import re
import shlex
import shutil
import sys
from contextlib import nullcontext, suppress
from dataclasses import replace
from pathlib import Path

from haop.core.project import CONFIG, Project
from haop.errors import CommandFailed, HaopError, Refused
from haop.guard import private_file, process
from haop.guard.process import GuardProcess
from haop.migration.readers import layouts
from haop.system import privileges, state_file
from haop.system.files import sync_folder
from haop.system.programs import run
from haop.system.waiting import wait_until

# Every user can read a unit, so it holds only these variables. The environment file has all of them.
_PUBLIC = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "HAOP_PG_BINDIR")
# Root's values are useless to the unit's user, and some are valid only during root's login session.
_LOGIN_VARIABLES = ("HOME", "XDG_CONFIG_HOME", "XDG_RUNTIME_DIR", "TMPDIR", "SSH_AUTH_SOCK")
_MARK = "Written by haop guard install for "
_MANAGER = Path("/run/systemd/system")  # exists if systemd is running (sd_booted(3))
_SYSTEM_UNITS, _USER_UNITS = Path("/etc/systemd/system"), Path("~/.config/systemd/user")
_SYSTEM_TARGET, _USER_TARGET = "multi-user.target", "default.target"
_LINGERING = Path("/var/lib/systemd/linger")  # has a file for each user whose units run without a session


def text(project: Project) -> str:
    """Return the content of the unit.

    Raises:
        Refused: the deployment has no guard; or the path or a variable has control characters, which could add lines.
    """
    process.require_guard(project)
    if not str(project.root).isprintable():
        raise Refused(f"the path {str(project.root)!r} contains a control character", hint="rename the folder")
    from haop.core.project import rendering, template_values  # noqa: PLC0415 - takes 20 ms; only needed to write files

    owner, variables = privileges.controlling_user(project.root), _variables(project)
    values: template_values.GuardUnit = {
        "mark": _mark(project),
        "cluster": project.spec.name,
        "container": project.spec.deployment.in_containers,
        "command": " ".join(_quoted(word) for word in process.argv(project)),
        # A variable is expanded only in command lines.
        "mounts": " ".join(_quoted(str(each)).replace("$$", "$") for each in (project.root, sys.prefix)),
        "config": _quoted(str(project.root / CONFIG)),
        "system": _is_system_unit(),
        "environment": [_quoted(f"{name}={variables[name]}") for name in _PUBLIC if variables.get(name)],
        "environment_file": str(_environment_file(project)).replace("%", "%%"),
        "user": owner.name if _is_system_unit() and owner else "",
        "target": _SYSTEM_TARGET if _is_system_unit() else _USER_TARGET,
    }
    return rendering.guard_unit(values)


def path(project: Project) -> Path:
    """Return the unit's file: a system unit for root, else a user unit."""
    return (_SYSTEM_UNITS if _is_system_unit() else _USER_UNITS.expanduser()) / _name(project)


def is_running() -> bool:
    """Return whether systemd manages this machine."""
    return _MANAGER.is_dir() and shutil.which("systemctl") is not None


def enabled_unit(project: Project) -> Path | None:
    """Return the project's unit that systemd starts at boot, whoever has installed it. Starts no program."""
    places = [(_SYSTEM_UNITS, _SYSTEM_TARGET), *([(_USER_UNITS, _USER_TARGET)] if _lingers() else [])]
    if not _MANAGER.is_dir():
        return None
    for folder, target in places:
        with suppress(OSError, RuntimeError):  # no such unit; no home folder
            link = folder.expanduser() / f"{target}.wants" / _name(project)
            if _is_written_for(project, link):
                return folder.expanduser() / _name(project)
    return None


def program(project: Project) -> str | None:
    """Return the Python that the enabled unit starts."""
    unit = enabled_unit(project)
    found = re.search(r'(?m)^ExecStart=("(?:[^"\\]|\\.)*"|\S+)', unit.read_text(encoding="utf-8")) if unit else None
    return shlex.split(found[1])[0].replace("%%", "%").replace("$$", "$") if found else None


def is_disabled(unit: str) -> bool:
    """Return whether systemd has this system unit, and does not start it at boot."""
    if is_running():
        with suppress(CommandFailed):
            return run(("systemctl", "show", "--property=UnitFileState", "--value", unit)).stdout.strip() == "disabled"
    return False


def is_name_taken(project: Project) -> bool:
    """Return whether the unit of this name belongs to another cluster. Only clusters of processes can share a name."""
    folder = None if project.spec.deployment.in_containers else _other_folder(project)
    return folder is not None and os.path.exists(folder / CONFIG)  # noqa: PTH110 - it never raises


def is_edited(project: Project) -> bool:
    """Return whether the owner has changed this user's unit or its environment file."""
    unit = path(project)
    return unit.exists() and (not _is_as_written(project, unit) or private_file.is_edited(_environment_file(project)))


def outlive_logout() -> bool:
    """Let this user's units start at boot and run after a logout, if the user may. Returns whether they do.

    Otherwise systemd ends the unit's guard at the logout, and with it the nodes that the guard has started.
    """
    if _is_system_unit() or _lingers():
        return True
    try:
        run(("loginctl", "--no-ask-password", "enable-linger", str(os.geteuid())))
    except CommandFailed:
        return False
    return True


def install(project: Project) -> GuardProcess:
    """Write the unit and its environment file, and start it; safe to repeat. Returns the running guard.

    Raises:
        Refused: see `text`; or one of the two files exists and was edited.
        HaopError: systemd rejects the unit, or the guard did not start; then the unit is removed again.
    """
    unit, wanted = path(project), text(project)
    is_new = not unit.exists() or state_file.is_blank(unit)
    if not (is_new or _is_as_written(project, unit)):
        raise Refused(
            f"{unit} already exists, with other content than haop would write",
            hint="check it, then remove it: haop guard uninstall",
        )
    changed = _write_environment(project) or _other_folder(project) is not None
    state_file.replace(unit, wanted, mode=0o644)  # the project's owner reads it in `haop status`
    try:
        _systemctl("daemon-reload")
        if not _active(unit):
            _stop_other_guard(project)
        elif changed or _needs_restart(project):
            _systemctl("restart", unit.name)
        _systemctl("enable", "--now", unit.name)
        for folder in filter(
            Path.is_dir, (_boot_link(unit).parent, unit.parent, _LINGERING)
        ):  # what systemd has written
            sync_folder(folder)
        return wait_until(
            lambda: _running_guard(project),
            deadline=process.START_SECONDS,
            waiting_for="the guard to start",
            hint=f"systemctl {'' if _is_system_unit() else '--user '}status {unit.name}",
        )
    except HaopError:
        if is_new:
            uninstall(project)
        raise


def uninstall(project: Project) -> Path | None:
    """Stop the unit's guard and remove the unit. Returns the removed file.

    Raises:
        Refused: the unit was not written by haop for this project, or only root can remove it.
    """
    unit = path(project)
    if not unit.exists():
        if other := enabled_unit(project):
            raise Refused(f"only root can remove {other}", hint="sudo haop guard uninstall")
        return None
    if not (_is_written_for(project, unit) or state_file.is_blank(unit)):
        raise Refused(f"{unit} was not written for {project.root}", hint="if it is not needed, remove it by hand")
    with suppress(CommandFailed):  # systemd may never have loaded it
        _systemctl("disable", "--now", unit.name)
    # systemd takes an empty unit for a masked one, and leaves its link.
    for file in (_boot_link(unit), unit, _environment_file(project)):
        state_file.remove(file)
    with suppress(CommandFailed):
        _systemctl("daemon-reload")
    return unit


def _other_folder(project: Project) -> Path | None:
    """Return the other project folder for which haop has written the unit of this name, or None."""
    with suppress(OSError, RuntimeError):  # There is no such unit, or no home folder.
        first_line = path(project).read_text(encoding="utf-8", errors="replace").partition("\n")[0]
        if (folder := first_line.partition(_MARK)[2]) and Path(folder) != project.root:
            return Path(folder)
    return None


def _is_as_written(project: Project, unit: Path) -> bool:
    """Return whether a unit is as haop would write it: for this folder, or for a former one of the cluster."""
    if is_name_taken(project):
        return False
    wanted = text(replace(project, root=_other_folder(project) or project.root))
    return unit.read_text(encoding="utf-8", errors="replace") in {wanted, *layouts.earlier_units(wanted)}


def _boot_link(unit: Path) -> Path:
    return unit.parent / f"{_SYSTEM_TARGET if _is_system_unit() else _USER_TARGET}.wants" / unit.name


def _variables(project: Project) -> dict[str, str]:
    variables = process.inherited_environment()
    if _is_system_unit() and privileges.controlling_user(project.root):
        variables = {name: value for name, value in variables.items() if name not in _LOGIN_VARIABLES}
    printable = {name: value for name, value in variables.items() if f"{name}{value}".isprintable()}
    if wrong := next((name for name in _PUBLIC if name in variables and name not in printable), None):
        raise Refused(f"the environment variable {wrong!r} contains a control character", hint="change or unset it")
    return printable


def _environment_file(project: Project) -> Path:
    """Return the path of the unit's environment file.

    It is outside the project folder: systemd reads it as root, and would follow a symlink of the folder's owner.
    """
    return path(project).with_suffix(".env")


def _write_environment(project: Project) -> bool:
    """Write the file, quoted as systemd.exec(5) says for EnvironmentFile=. Returns whether it has changed.

    Raises:
        Refused: it was edited.
    """
    escaped = {name: re.sub(r'["\\`$]', r"\\\g<0>", value) for name, value in _variables(project).items()}
    lines = "".join(f'{name}="{value}"\n' for name, value in escaped.items())
    return private_file.write(_environment_file(project), lines)


def _needs_restart(project: Project) -> bool:
    guard = _running_guard(project)
    return guard is not None and process.runs_older_code(guard)


def _stop_other_guard(project: Project) -> None:
    """Stop a guard that was started by `haop up` or by hand; as the owner of the folder if haop runs as root."""
    if _is_system_unit() and (owner := privileges.controlling_user(project.root)):
        run((sys.executable, "-P", "-m", "haop", "-C", str(project.root), "guard", "stop"), run_as=owner, cwd=Path("/"))
    else:
        process.stop(project)


def _running_guard(project: Project) -> GuardProcess | None:
    owner = privileges.controlling_user(project.root) if _is_system_unit() else None
    with owner.files() if owner else nullcontext():
        return process.running_guard(project)


def _is_system_unit() -> bool:
    return os.geteuid() == 0


def _lingers() -> bool:
    with suppress(KeyError, OSError):  # a user ID without an account
        return (_LINGERING / pwd.getpwuid(os.geteuid()).pw_name).exists()
    return False


def _name(project: Project) -> str:
    return f"haop-guard-{project.spec.name}.service"


def _is_written_for(project: Project, unit: Path) -> bool:
    return unit.read_text(encoding="utf-8", errors="replace").partition("\n")[0].endswith(_mark(project))


def _mark(project: Project) -> str:
    return f"{_MARK}{project.root}"


def _active(unit: Path) -> bool:
    try:
        _systemctl("is-active", "--quiet", unit.name)
    except CommandFailed:
        return False
    return True


def _systemctl(*arguments: str) -> None:
    if _is_system_unit():
        run(("systemctl", *arguments))
    else:  # it finds the user's systemd through this variable; after sudo the inherited one is missing, or root's
        run(("systemctl", "--user", *arguments), environment={"XDG_RUNTIME_DIR": f"/run/user/{os.geteuid()}"})


def _quoted(word: str) -> str:
    r"""Quote a word for a line of a unit; see systemd.syntax(7) and systemd.service(5), "Command lines".

    >>> print(_quoted('/srv/my "shop" 100%$'))
    "/srv/my \"shop\" 100%%$$"
    """
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%").replace("$", "$$")
    return f'"{escaped}"'
