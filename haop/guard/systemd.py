"""The guard as a systemd unit: systemd starts it at boot, and again if it is killed.

At most one guard is running: a guard that `haop up` started in the background is stopped first, and `haop up` does not
replace the guard of the unit. After a change of haop.toml `haop up` does replace it, until the next boot.
"""

import hashlib
import os
import re
import shutil
import sys
from contextlib import nullcontext, suppress
from pathlib import Path

from haop.errors import CommandFailed, HaopError, Refused
from haop.guard import process
from haop.guard.process import GuardProcess
from haop.project import Project
from haop.system import privileges, state_file
from haop.system.programs import run
from haop.system.waiting import wait_until

# Every user can read a unit, so it holds only these variables. The environment file has all of them.
_PUBLIC = ("DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_CONFIG", "HAOP_PG_BINDIR")
# Root's values are useless to the unit's user, and some are valid only during root's login session.
_LOGIN_VARIABLES = ("HOME", "XDG_CONFIG_HOME", "XDG_RUNTIME_DIR", "TMPDIR", "SSH_AUTH_SOCK")
_MANAGER = Path("/run/systemd/system")  # exists if systemd is running (sd_booted(3))
_SYSTEM_UNITS, _USER_UNITS = Path("/etc/systemd/system"), Path("~/.config/systemd/user")
_START_SECONDS = 30.0


def text(project: Project) -> str:
    """The content of the unit.

    Raises:
        Refused: the deployment has no guard; or the path or a variable has control characters, which could add lines.
    """
    if not project.spec.deployment.has_guard:
        raise Refused("no guard runs here: Patroni fails over by itself, also after a reboot", hint="haop status")
    if not str(project.root).isprintable():
        raise Refused(f"the path {str(project.root)!r} contains a control character", hint="rename the folder")
    from haop.project import rendering  # noqa: PLC0415 - takes 20 ms; only needed to write files

    owner, variables = privileges.owner(project.root), _variables(project)
    values = {
        "mark": _mark(project),
        "cluster": project.spec.name,
        "container": project.spec.deployment.in_containers,
        "command": " ".join(_quoted(word) for word in process.argv(project)),
        "system": _is_system_unit(),
        "environment": [_quoted(f"{name}={variables[name]}") for name in _PUBLIC if variables.get(name)],
        "environment_file": str(_environment_file(project)).replace("%", "%%"),
        "user": owner.name if _is_system_unit() and owner else "",
        "target": "multi-user.target" if _is_system_unit() else "default.target",
    }
    return rendering.unit(values)


def path(project: Project) -> Path:
    """The unit's file: a system unit for root, else a user unit."""
    return (
        _SYSTEM_UNITS if _is_system_unit() else _USER_UNITS.expanduser()
    ) / f"haop-guard-{project.spec.name}.service"


def install(project: Project) -> GuardProcess:
    """Write the unit and its environment file, and start it; safe to repeat. Returns the running guard.

    Raises:
        Refused: see `text`; or systemd is not running; or one of the two files exists and was edited.
        HaopError: systemd rejects the unit, or the guard did not start; then the unit is removed again.
    """
    unit, wanted = path(project), text(project)
    if not _MANAGER.is_dir() or not shutil.which("systemctl"):
        raise Refused(
            "systemd is not running, and haop supports no other service manager",
            hint="start the guard at boot yourself: ExecStart in haop guard install --print shows the command",
        )
    before = unit.read_text(encoding="utf-8") if unit.exists() else None
    without_file = re.sub(r"(?m)^EnvironmentFile=.*\n", "", wanted)  # as haop 0.1.0 wrote it
    if before not in {None, wanted, without_file}:
        raise Refused(
            f"{unit} already exists, with other content than haop would write",
            hint="check it, then remove it: haop guard uninstall",
        )
    changed = _write_environment(project)
    unit.write_text(wanted, encoding="utf-8")
    try:
        _systemctl("daemon-reload")
        if not _active(unit):
            _stop_other_guard(project)
        elif changed or _needs_restart(project):
            _systemctl("restart", unit.name)
        _systemctl("enable", "--now", unit.name)
        return wait_until(
            lambda: _running_guard(project),
            deadline=_START_SECONDS,
            waiting_for="the guard to start",
            hint=f"systemctl {'' if _is_system_unit() else '--user '}status {unit.name}",
        )
    except HaopError:
        if before is None:
            uninstall(project)
        raise


def uninstall(project: Project) -> Path | None:
    """Stop the unit's guard and remove the unit. Returns the removed file.

    Raises:
        Refused: the unit was not written by haop for this project.
    """
    unit = path(project)
    if not unit.exists():
        return None
    if _mark(project) not in unit.read_text(encoding="utf-8").partition("\n")[0]:
        raise Refused(f"{unit} was not written for {project.root}", hint="if it is not needed, remove it by hand")
    with suppress(CommandFailed):  # systemd may never have loaded it
        _systemctl("disable", "--now", unit.name)
    unit.unlink()
    _environment_file(project).unlink(missing_ok=True)
    with suppress(CommandFailed):
        _systemctl("daemon-reload")
    return unit


def _variables(project: Project) -> dict[str, str]:
    variables = process.inherited_environment()
    if _is_system_unit() and privileges.owner(project.root):
        variables = {name: value for name, value in variables.items() if name not in _LOGIN_VARIABLES}
    printable = {name: value for name, value in variables.items() if f"{name}{value}".isprintable()}
    if wrong := next((name for name in _PUBLIC if name in variables and name not in printable), None):
        raise Refused(f"the environment variable {wrong!r} contains a control character", hint="change or unset it")
    return printable


def _environment_file(project: Project) -> Path:
    """Outside the project's folder: systemd reads it as root, and would follow a symlink of the folder's owner."""
    return path(project).with_suffix(".env")


def _write_environment(project: Project) -> bool:
    """Write the file, quoted as systemd.exec(5) says for EnvironmentFile=. Returns whether it has changed.

    Raises:
        Refused: it was edited.
    """
    file = _environment_file(project)
    before = file.read_text(encoding="utf-8", errors="replace") if file.exists() else None
    if before is not None and before != _with_checksum(before.partition("\n")[2]):
        raise Refused(
            f"{file} was edited by hand",
            hint="export its variables and remove it, then repeat the command",
        )
    escaped = {name: re.sub(r'["\\`$]', r"\\\g<0>", value) for name, value in _variables(project).items()}
    wanted = _with_checksum("".join(f'{name}="{value}"\n' for name, value in escaped.items()))
    state_file.replace(file, wanted, mode=0o600)
    return wanted != before


def _with_checksum(lines: str) -> str:
    return f"# Written by haop guard install; checksum {hashlib.sha256(lines.encode()).hexdigest()[:16]}\n{lines}"


def _needs_restart(project: Project) -> bool:
    guard = _running_guard(project)
    return guard is not None and process.runs_older_code(guard)


def _stop_other_guard(project: Project) -> None:
    """Stop a guard that was started by `haop up` or by hand; as the owner of the folder if haop runs as root."""
    if _is_system_unit() and (owner := privileges.owner(project.root)):
        run((sys.executable, "-P", "-m", "haop", "-C", str(project.root), "guard", "stop"), run_as=owner, cwd=Path("/"))
    else:
        process.stop(project)


def _running_guard(project: Project) -> GuardProcess | None:
    owner = privileges.owner(project.root) if _is_system_unit() else None
    with owner.files() if owner else nullcontext():
        return process.running_guard(project)


def _is_system_unit() -> bool:
    return os.geteuid() == 0


def _mark(project: Project) -> str:
    return f"Written by haop guard install for {project.root}"


def _active(unit: Path) -> bool:
    try:
        _systemctl("is-active", "--quiet", unit.name)
    except CommandFailed:
        return False
    return True


def _systemctl(*arguments: str) -> None:
    run(("systemctl", *(() if _is_system_unit() else ("--user",)), *arguments))


def _quoted(word: str) -> str:
    r"""Quote a word for a line of a unit; see systemd.syntax(7) and systemd.service(5), "Command lines".

    >>> print(_quoted('/srv/my "shop" 100%$'))
    "/srv/my \"shop\" 100%%$$"
    """
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%").replace("$", "$$")
    return f'"{escaped}"'
