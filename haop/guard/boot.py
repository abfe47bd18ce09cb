"""What starts the guard at boot: Docker if it is a service; else systemd, or else cron."""

import logging
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from haop.core.project import CONFIG, Project, guard_hold
from haop.errors import CommandFailed, HaopError, Refused
from haop.guard import cron, own_copy, process, systemd
from haop.guard.records import BOOT_DECLINED
from haop.system import privileges
from haop.system.programs import run
from haop.system.progress import Progress

_LOG = logging.getLogger(__name__)

type Starter = Literal["docker", "systemd", "cron"]

AT_BOOT = "HAOP_GUARD_AT_BOOT"  # With "off", no command installs anything by itself, as in a test suite.
LINGER = "sudo loginctl enable-linger $USER"
_REINSTALL = "haop guard uninstall && haop guard install"
_CRON_ENTRY = "an @reboot line in the crontab"


@dataclass(frozen=True, slots=True)
class Installed:
    """The result of an installation."""

    what: str
    problem: tuple[str, str] | None = None  # why the guard may still not start at boot, and what to do


def starter(project: Project) -> Starter | None:
    """Return what starts this project's guard at boot. An entry for a haop that was removed starts nothing."""
    if project.spec.guard_is_service:
        return "docker"
    found = _installed(project)
    if not found:
        return None
    program = _program(project, found)
    return found if program == own_copy.installed_python() or _can_import(program, "haop") else None


def install_command(project: Project) -> str:
    """Return the command that makes the guard start at boot. haop does not overwrite a unit with other content."""
    return _REINSTALL if systemd.enabled_unit(project) else "haop guard install"


def _installed(project: Project) -> Starter | None:
    if systemd.enabled_unit(project):
        return "systemd"
    return "cron" if cron.is_installed(project) else None


def obstacle(project: Project) -> tuple[str, str] | None:
    """Return why no guard would start at boot, and what to do; None if one would."""
    if project.spec.guard_is_service:
        return None
    if not (found := _installed(project)):
        can_be_service = project.spec.deployment.in_containers and not project.placement.no_service
        service = f"remove any service = false under [guard] in {CONFIG}, then: haop up"
        return "nothing starts the guard", service if can_be_service else "haop guard install"
    if found == "cron" and not cron.is_running():
        return "cron is not running", "enable the service cron or crond"
    program = _program(project, found)
    if not _can_import(program, "haop.cli.guard_process, haop.core.cluster"):
        return f"{found} would start {program}, which cannot run haop", _REINSTALL
    return None


def _program(project: Project, found: Starter) -> str:
    return (cron.program(project) if found == "cron" else systemd.program(project)) or ""


def _can_import(python: str, module: str) -> bool:
    try:
        run((python, "-P", "-c", f"import {module}"), environment=process.inherited_environment(), cwd=Path("/"))
    except CommandFailed:
        return False
    return True


def provide(project: Project, progress: Progress) -> None:
    """Let a guard that is a process start at boot, if the machine has a way and the owner has not declined.

    A failure is a warning, and may leave the guard stopped.
    """
    if os.environ.get(AT_BOOT) == "off" or _installed(project) or BOOT_DECLINED.exists(project):
        return
    if not (systemd.is_running() or (cron.is_available() and cron.is_running())):
        return
    try:
        with progress.step("let the guard start at boot") as report, guard_hold.hold(project):
            report(install(project, only_lasting=True).what)
    except (HaopError, OSError) as error:
        hint = error.hint if isinstance(error, HaopError) else None
        _LOG.warning("the guard will not start at boot: %s; %s", error, hint or "then: haop guard install")


def retire(project: Project, progress: Progress, *, keeps_edits: bool = False) -> None:
    """Remove the guard's unit or crontab line, until `provide` is called again. A failure is a warning.

    One that stays does no harm: it starts no second guard, and that of a cluster which is down is paused.
    """
    if not (found := _installed(project)):
        return
    try:
        if keeps_edits and (cron if found == "cron" else systemd).is_edited(project):
            _LOG.warning("%s keeps the guard's entry, which you have edited; to remove it: haop guard uninstall", found)
            return
        with progress.step("remove what starts the guard at boot"):
            BOOT_DECLINED.remove(project)
            uninstall(project)
    except (HaopError, OSError) as error:
        hint = error.hint if isinstance(error, HaopError) else None
        _LOG.warning("%s keeps the guard's entry: %s; %s", found, error, hint or "then: haop guard uninstall")


def decline(project: Project) -> None:
    """Record that `provide` must install nothing for this project. Root becomes the project's owner."""
    _become_owner(project)
    BOOT_DECLINED.write(project, "only haop guard install lets the guard start at boot\n")


def install(project: Project, *, only_lasting: bool = False) -> Installed:
    """Let the guard start at boot, and start it now; safe to repeat. For cron, root becomes the project's owner.

    Args:
        project: the project.
        only_lasting: refuse a user unit that would end at the logout, and a cron that does not run.

    Raises:
        Refused: nothing on this machine can start it, or a file of an earlier installation was edited.
        HaopError: systemd or cron refuses, or the guard did not start.
    """
    process.require_guard(project)
    prefers_cron = cron.is_installed(project) or (systemd.is_name_taken(project) and cron.is_available())
    if systemd.is_running() and not prefers_cron:
        unit = systemd.path(project)
        if (enabled := systemd.enabled_unit(project)) and enabled != unit:
            raise Refused(f"root has already installed {enabled}", hint="to update it: sudo haop guard install")
        lasts = systemd.outlive_logout()
        if lasts or unit.exists() or not cron.is_available():
            problem = "systemd runs your units only while you are logged in"
            if only_lasting and not lasts:
                raise Refused(problem, hint=f"{LINGER}, then haop guard install")
            systemd.install(project)
            return Installed(str(unit), None if lasts else (f"{problem}: the guard ends at your logout", LINGER))
    if not cron.is_available():
        raise Refused(
            "systemd is not running, and cron is not installed",
            hint="install cron, then repeat the command; or let your service manager run: haop guard run",
        )
    stopped = ("cron is not running, so it may not start at boot either", "enable the service cron or crond")
    if only_lasting and not cron.is_running():
        raise Refused("cron is not running", hint=f"{stopped[1]}, then: haop guard install")
    _become_owner(project)
    cron.install(project)
    if project.spec.guard.enabled:
        process.ensure(project)
    return Installed(_CRON_ENTRY, None if cron.is_running() else stopped)


def uninstall(project: Project) -> str | None:
    """Remove what `install` has installed, and return its name. The guard of a unit ends; one of cron keeps running.

    Raises:
        HaopError: see `systemd.uninstall` and `cron.uninstall`.
    """
    if not systemd.is_name_taken(project) and (unit := systemd.uninstall(project)):
        return str(unit)
    _become_owner(project)
    # That is the owner's user unit, although the command began as root.
    if systemd.path(project).exists() and not systemd.is_name_taken(project):
        return str(systemd.uninstall(project))
    return _CRON_ENTRY if cron.uninstall(project) else None


def _become_owner(project: Project) -> None:
    """Switch from root to the project's owner.

    Root's crontab must not run a script that another user can change.
    """
    privileges.become_owner(project.root, (project.root / CONFIG).resolve())
