"""What `haop up` does about an edit of the store's address, key or password: it tests the edit on the store."""

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from haop.backup.config import Offsite
from haop.backup.service import concise_errors
from haop.backup.store import recovery_file
from haop.backup.store.access import PASSWORD, STORE, StoreAccess, is_same_store
from haop.backup.store.client import StoreClient
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration
from haop.core.operations.status import Assessment
from haop.core.project import ENV, Edit, Project, env_file, loading
from haop.errors import HaopError
from haop.model.finding import Finding, Severity
from haop.model.health import health
from haop.model.hint import Hint
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
_CODES = frozenset({"offsite-password", "offsite-not-opened"})


def with_working_password(cluster: Cluster, progress: Progress) -> Cluster:
    """Return the cluster with the password of the folder's `.env`, unless the store needs an earlier one.

    The store is asked only if the applied configuration or the recovery file has another password. A store that no
    password opens, or that does not answer, keeps the password that it had. `.env` is never changed.
    """
    project = cluster.project
    if project.is_applied:
        return cluster
    wanted, running = written_variables(project), desired_configuration.applied_project(project.root)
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
    if password == cluster.secrets.values[PASSWORD]:
        return cluster
    edited = loading.with_edits(project, Edit(ENV, partial(env_file.with_values, changes={PASSWORD: password})))
    return Cluster.of(replace(edited, edits=project.edits))


def written_variables(project: Project) -> dict[str, str]:
    """Return the store's variables of a project, with the folder's password even if the cluster keeps another."""
    values = recovery_file.variables(project)
    if not project.is_applied and (password := env_file.values(replace(project, env=None).text(ENV)).get(PASSWORD)):
        values[PASSWORD] = password
    return values


def verify(cluster: Cluster, progress: Progress) -> Iterator[Finding]:
    """Update an outdated recovery file once the running service has opened the store. Yield the edits that failed."""
    project = cluster.project
    if not project.uses_folder or project.lacks_applied_env:
        return
    yield from (each for each in desired_configuration.findings(project) if each.code == "offsite-password")
    before, applied = recovery_file.stored(project), recovery_file.variables(project)
    if before == applied:
        return
    try:
        with progress.step("open the offsite store"), concise_errors():
            cluster.runtime.run_script(cluster.sidecar(Offsite.name), "check")
    except HaopError as error:
        result = "the recovery file stays as it was" if before else "there is no recovery file"
        yield Finding(
            code="offsite-not-opened",
            severity=Severity.INFO,
            node=Offsite.name,
            message=f"the offsite store could not be opened, so {result}: {error.message}",
            hint=Hint("correct [offsite] in haop.toml or the key in .env, or wait for the store; then: haop up", "up"),
        )
        return
    with tolerated("the recovery file of the offsite store was not written", OSError):
        recovery_file.update(project)
        _LOG.warning("%s: %s", advice(before, applied), recovery_file.path_of(project))


def failed_edits(of_up: Assessment) -> tuple[Finding, ...]:
    """Return the warnings of `verify` in a result of `haop up`. A later status lacks them: it does not test edits."""
    return tuple(each for each in of_up.findings if each.code in _CODES and each.severity is not Severity.INFO)


def with_failed_edits(later: Assessment, failed: Sequence[Finding]) -> Assessment:
    """Return a status that was observed after `haop up`, with the edits that have failed there. Pure."""
    if not failed:
        return later
    findings = (*failed, *(each for each in later.findings if each.code not in _CODES))
    return replace(later, findings=findings, health=health(later.status, findings))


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
