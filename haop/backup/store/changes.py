"""Tests an edit of the store's address, key or password on the store."""

from collections.abc import Mapping
from dataclasses import replace

from haop.backup.config import Offsite
from haop.backup.store import recovery_file
from haop.backup.store.access import PASSWORD, STORE, StoreAccess, is_same_store
from haop.backup.store.client import StoreClient
from haop.core.project import ENV, Project, env_file
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


def working_password(project: Project, running: Project, progress: Progress) -> str:
    """Return the password of the folder's `.env`, unless the store needs an earlier one.

    The store is asked only if the running configuration or the recovery file has another password. A store that no
    password opens, or that does not answer, keeps the password that it had. `.env` is never changed.
    """
    wanted = written_variables(project)
    applied = recovery_file.variables(running) if running.is_applied else {}
    earlier = [each for each in (applied, recovery_file.stored(project)) if {STORE, PASSWORD} <= each.keys()]
    password = next((each for each in earlier if is_same_store(each, wanted)), wanted)[PASSWORD]
    if len(candidates := dict.fromkeys(each[PASSWORD] for each in (wanted, *earlier))) > 1:
        with tolerated(f"the {PASSWORD} of {ENV} cannot be tested"), progress.step("read the offsite store"):
            fitting = (each for each in candidates if _survey(project, {**wanted, PASSWORD: each}) != "unreadable")
            password = next(fitting, password)
    if applied and not recovery_file.opens_same_backups(applied, {**wanted, PASSWORD: password}):
        with tolerated("the password of the previous offsite store was not saved", OSError):
            recovery_file.save_untested(running)  # after `haop join`, no other file here has that password
    return password


def written_variables(project: Project) -> dict[str, str]:
    """Return the store's variables of a project, with the folder's password even if the cluster keeps another."""
    values = recovery_file.variables(project)
    if not project.is_applied and (password := env_file.values(replace(project, env=None).text(ENV)).get(PASSWORD)):
        values[PASSWORD] = password
    return values


def save_access(project: Project, progress: Progress) -> bool:
    """Save the store's values of a project that is about to be removed. Return whether the recovery file has them.

    They go into that file only if they open the store's backups.
    """
    if Offsite.name not in project.spec.sidecars:
        return False
    if recovery_file.stored(project) != (values := recovery_file.variables(project)):
        with tolerated("the recovery file was not written"), progress.step("read the offsite store"):
            if _survey(project, values) == "backups":
                recovery_file.update(project)
        recovery_file.save_untested(project)
    return recovery_file.stored(project) == values


def advice(before: Mapping[str, str], after: Mapping[str, str]) -> str:
    """Return what to do with a recovery file that has changed from `before`, which is empty if it was missing. Pure."""
    if not before:
        return (
            "the recovery file opens the offsite store; copy it elsewhere, unless you keep an identical one, "
            "and keep any earlier one too"
        )
    if recovery_file.opens_same_backups(before, after):
        return "the offsite store has a new recovery file; copy it elsewhere, in place of the previous one"
    return (
        "the offsite store has a new recovery file; copy it elsewhere, and keep the old one too, "
        "at least until haop backup list --offsite shows a backup"
    )


def _survey(project: Project, values: Mapping[str, str]) -> str:
    """Return what these values find: "empty", "backups" or "unreadable". Raises `HaopError` if the store fails."""
    client = StoreClient.for_project(StoreAccess.from_variables(values), project)
    return client.run("survey", "quickly").strip().partition(" ")[0]
