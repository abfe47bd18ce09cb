"""What the store does in `haop up`, `haop status` and `haop backup`, and after `--offsite`.

Only this module knows a cluster.
"""

import logging
import math
import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path

from haop.backup import commands
from haop.backup.config import Archive, Offsite
from haop.backup.repository import Backup, Lineage
from haop.backup.service import OffsiteStore, concise_errors
from haop.backup.store import changes, evidence, recovery_file, verdict
from haop.backup.store.access import PASSWORD
from haop.backup.store.last_drill import with_running_drill
from haop.backup.store.setup import StorePlan, drill_edit
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration, render
from haop.core.operations.apply import save_edits
from haop.core.operations.sidecar_restart import restart_sidecars
from haop.core.operations.status import Assessment
from haop.core.project import ENV, Edit, env_file, loading
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.errors import DeadlineExceeded, Degraded, HaopError, Refused
from haop.model.finding import Finding, Severity
from haop.model.health import health
from haop.model.hint import Hint
from haop.model.offsite_verdict import OffsiteVerdict
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.system import programs
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_CODES = frozenset({"offsite-password", "offsite-not-opened"})
_FIRST_COPY_SECONDS = 150.0  # two rounds of the service, and the upload of a small backup
_RETRY_SECONDS = 10.0  # After so long, `haop backup` ends the service's pauses again.
_SLOWEST_KIBIBYTES = 32  # per second, of an upload for which that command still waits
_GOES_ON = "the service goes on trying; see: haop logs --node offsite"
_IS_RECENT_PYTHON = "import sys; sys.exit(sys.version_info < (3, 15))"


def with_working_password(cluster: Cluster, progress: Progress) -> Cluster:
    """Return the cluster with the password of the folder's `.env`, unless the store needs an earlier one."""
    project = cluster.project
    if project.is_applied:
        return cluster
    password = changes.working_password(project, desired_configuration.applied_project(project.root), progress)
    if password == cluster.secrets.values[PASSWORD]:
        return cluster
    edited = loading.with_edits(project, Edit(ENV, partial(env_file.with_values, changes={PASSWORD: password})))
    return Cluster.of(replace(edited, edits=project.edits))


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
        _LOG.warning("%s: %s", changes.advice(before, applied), recovery_file.path_of(project))


def failed_edits(of_up: Assessment) -> tuple[Finding, ...]:
    """Return the warnings of `verify` in a result of `haop up`. A later status lacks them: it does not test edits."""
    return tuple(each for each in of_up.findings if each.code in _CODES and each.severity is not Severity.INFO)


def with_failed_edits(later: Assessment, failed: Sequence[Finding]) -> Assessment:
    """Return a status that was observed after `haop up`, with the edits that have failed there. Pure."""
    if not failed:
        return later
    findings = (*failed, *(each for each in later.findings if each.code not in _CODES))
    return replace(later, findings=findings, health=health(later.status, findings))


def offsite_verdict(
    cluster: Cluster, status: ClusterStatus, findings: Sequence[Finding], files_at: datetime | None
) -> OffsiteVerdict:
    """Return whether the store brings the cluster back. Neither the store nor a service is asked."""
    answer = (cluster.backup_answers or {}).get(Archive.name)
    has_secrets = PASSWORD in cluster.secrets.values  # A monitoring container lacks those of the store.
    gathered = evidence.gather(cluster.project, answer, status, findings, files_at, has_secrets=has_secrets)
    return with_running_drill(verdict.judge(gathered, SYSTEM_CLOCK.now()), cluster.project.records)


def configure(cluster: Cluster, planned: StorePlan) -> Cluster:
    """Write the store into `haop.toml`, `.env` and the recovery file, and return the cluster that `up` must apply."""
    edited = cluster.edited(*planned.access.edits)
    if isinstance(offsite := edited.project.spec.sidecars[Offsite.name], Offsite) and offsite.drill_seconds is None:
        edited = edited.edited(drill_edit(is_on=True))
    require_python(edited)
    render.check(edited.project, edited.stack())
    recovery_file.update(edited.project)
    recovery_file.save_untested(cluster.project)  # `.env` may have the only password of the present store
    return save_edits(edited)


def await_first_copy(cluster: Cluster, progress: Progress) -> bool:
    """Wait for a backup in the store. Return False if the store has WAL, while the backup takes longer.

    Raises:
        HaopError: the service copies nothing.
    """
    store = OffsiteStore.of(cluster)
    if _failure(cluster):  # the store has just passed its test, but the service may pause for minutes
        restart_sidecars(cluster, [Offsite.name], progress)
    with progress.step("copy a backup to the offsite store") as report:

        def has_backup() -> bool:
            health = commands.health(cluster)
            if health.offsite_error:
                report(health.offsite_error)
            if health.offsite_error or not health.offsite_backup:
                return False
            # The service's report may be about the store before this one.
            return any(_can_restore(store, lineage, health.offsite_backup) for lineage in store.lineages())

        try:
            return wait_until(has_backup, deadline=_FIRST_COPY_SECONDS, pause=1, waiting_for="the offsite copy")
        except DeadlineExceeded:
            problem = _failure(cluster)
        if problem or not store.lineages():
            raise HaopError(
                f"the database and its backups work, but the offsite copy does not: {problem or 'the store is empty'}",
                hint="see why: haop logs --node offsite; then repeat this command",
            )
    return False


def await_backup(cluster: Cluster, backup: Backup, progress: Progress) -> None:
    """Wait until the store has a backup.

    Raises:
        Degraded: the offsite service does not run, fails also when it tries again, or takes unreasonably long.
    """
    store, hurried_at, has_failed = OffsiteStore.of(cluster), -math.inf, False
    deadline = time.monotonic() + _FIRST_COPY_SECONDS + backup.kibibytes / _SLOWEST_KIBIBYTES
    with progress.step("copy the backup to the offsite store") as report:
        while not _has_backup(store, backup.id):
            if time.monotonic() - hurried_at > _RETRY_SECONDS:
                if cluster.runtime.state(Offsite.name).state is not State.RUNNING:
                    raise _not_copied(backup, "the offsite service does not run", Hint("start it: haop up", "up"))
                problem = _failure(cluster)
                if (problem and has_failed) or time.monotonic() > deadline:
                    raise _not_copied(backup, problem or "its upload takes too long", _GOES_ON)
                report(problem or "")
                with suppress(HaopError):  # The service then finds the backup in its next round.
                    cluster.runtime.run_script(store.service, "hurry")
                hurried_at, has_failed = time.monotonic(), has_failed or bool(problem)
            time.sleep(1)


def _has_backup(store: OffsiteStore, backup: str) -> bool:
    """The service reports only the highest ID, which after a correction of the clock is not that of the last backup."""
    newest = commands.health(store.cluster, asks_primary=False).offsite_backup
    if newest <= backup:
        return newest == backup
    with suppress(HaopError):  # The service reports a store that fails.
        return any(stored.id == backup for lineage in store.lineages() for stored in lineage.repository.backups)
    return False


def _not_copied(backup: Backup, reason: str, hint: str) -> Degraded:
    return Degraded(f"backup {backup.id} is in the repository, but not in the offsite store: {reason}", hint=hint)


def require_python(cluster: Cluster) -> None:
    """Refuse a store with local processes if the servers' user can run no Python for the store's program."""
    if not isinstance(runtime := cluster.runtime, LocalRuntime):
        return
    own = os.path.realpath(sys.executable)
    for python in (own, "python3"):  # These are the choices of `offsite.sh`.
        with suppress(HaopError, OSError):  # The refusal below reports that none runs.
            programs.run((python, "-IS", "-c", _IS_RECENT_PYTHON), run_as=runtime.run_as, cwd=Path("/"))
            return
    raise Refused(
        f"the offsite service runs as the user {runtime.run_as.name}, who can run neither haop's Python ({own}) "
        "nor a python3 of version 3.15 or newer",
        hint="install Python 3.15 outside the home of any user, and put it on the PATH as python3",
    )


def _failure(cluster: Cluster) -> str | None:
    """Return the offsite service's present error. The service reports a backlog of WAL in the same way."""
    error = commands.health(cluster).offsite_error
    return None if error and error.endswith("left to copy") else error


def _can_restore(store: OffsiteStore, lineage: Lineage, backup: str) -> bool:
    """Return whether a lineage has the backup with this ID, and the configuration if the cluster uploads one."""
    if not any(each.id == backup for each in lineage.repository.backups):
        return False
    spec = store.cluster.project.spec
    uploads_configuration = not spec.hosts and Offsite.among(spec.sidecars)[Offsite.name].include_configuration
    return not uploads_configuration or bool(store.configuration(lineage))
