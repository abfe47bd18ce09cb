"""`haop drill follower`: promote a throwaway clone of the follower, without a network or keys, and read it."""

import time
from dataclasses import dataclass, replace

from haop.clients.docker import helpers
from haop.clients.postgres import replication
from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.core.runtimes.jobs import StepFailed, values
from haop.core.state.records import pairing
from haop.errors import HaopError, NoPrimary, Refused
from haop.model import settings
from haop.model.hint import only_up
from haop.model.lsn import Lsn
from haop.model.service import DiskFacts
from haop.model.text import size
from haop.steps.follow import jobs
from haop.steps.follow.application import readiness
from haop.system.progress import Progress

# Without these the clone could not replay its WAL, or read its tables.
_SETTINGS = """
SELECT format('%s = %L', name, setting) FROM pg_settings
WHERE name IN ('shared_preload_libraries', 'max_prepared_transactions', 'max_locks_per_transaction', 'max_connections')
"""
_LAST_COMMIT = "SELECT extract(epoch FROM pg_last_xact_replay_timestamp())::float8"
_DISK_FACTOR = 1.2


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowerDrillResult:
    """The result of the drill."""

    problem: str | None = None  # of the database
    copy_seconds: float
    promotion_seconds: float | None = None  # from the start of the clone to its first write
    tables: int = 0
    rows: int = 0
    is_checked: bool = False  # by pg_amcheck, which an image may lack
    last_commit: float | None  # in seconds since 1970
    last_commit_age_seconds: float | None  # when the clone began
    application: readiness.Readiness | None = None  # None: none is adopted

    @property
    def failure(self) -> str | None:
        """The first reason why the drill has failed; None if it has passed."""
        if not self.problem and self.application and self.application.fails:
            return self.application.problems[0].message
        return self.problem


def run(cluster: Cluster, progress: Progress) -> FollowerDrillResult:
    """Promote a throwaway clone of the follower, read all its tables, and check the application.

    The follower is only read, and the source need not answer.

    Raises:
        Refused: this cluster is no follower, or the disk has no room for the clone.
        NoPrimary: the follower's server does not answer.
    """
    project, spec = cluster.project, cluster.project.spec
    if not spec.follows:
        paired = pairing.read(project.records)
        hint = (
            f"run it on {paired.peer}"
            if paired
            else "set one up on a second machine: haop follow ssh://USER@HOST/FOLDER"
        )
        raise Refused("this cluster is no follower", hint=hint)
    if not (standbys := cluster.engine.observe().standbys):
        raise NoPrimary("drill not run: the follower's server does not answer", hint=only_up())
    name, contact, begun = standbys[0].name, pairing.read_contact(project.records), time.time()
    with cluster.connected(name) as session:
        session.answer_seconds = 60
        needed = int(replication.total_database_bytes(session) * _DISK_FACTOR)
        settings_text = "\n".join(line for (line,) in session.execute(_SETTINGS))
        last_commit = session.execute(_LAST_COMMIT).fetchall()[0][0] or (contact.last_commit if contact else None)
    if isinstance(disk := cluster.runtime.disk(name), DiskFacts) and disk.free_bytes < needed:
        raise Refused(
            f"the copy needs {size(needed)}, and {size(disk.free_bytes)} are free", hint="make room on the disk"
        )
    with audited(project, "drill follower") as outcome:
        result = FollowerDrillResult(
            copy_seconds=0, last_commit=last_commit, last_commit_age_seconds=last_commit and begun - last_commit
        )
        if spec.application.service:  # first: the load of the drill may delay the file sync
            with progress.step("examine the application"):
                result = replace(result, application=readiness.examine(cluster, name))
        result = _test_clone(cluster, result, settings_text, standbys[0].server.lsn, progress)
        outcome.status = "failed" if result.failure else "done"
        outcome.detail = result.failure or f"read {result.rows} rows in {result.tables} tables"
    if not result.failure:
        pairing.update(project.records, lambda paired: replace(paired, proved_at=begun))
    return result


def _test_clone(
    cluster: Cluster, result: FollowerDrillResult, settings_text: str, replayed: Lsn, progress: Progress
) -> FollowerDrillResult:
    spec = cluster.project.spec
    node, volume = spec.nodes[0], f"haop-drill-{spec.name}"
    # The steps run on the volume of a node: this one has the throwaway volume in place of its own.
    clone = Cluster.of(replace(cluster.project, spec=replace(spec, nodes=(replace(node, volume=volume),))))
    environment = {
        "HAOP_SETTINGS": settings_text,
        "HAOP_SUPERUSER": cluster.secrets.admin_user,
        "HAOP_OPTIONS": settings.libpq_options(settings.restore_settings(spec.postgres)),
    }
    begun, server = time.monotonic(), cluster.runtime.endpoint(node.name, peers=True)
    try:
        with (
            progress.step(f"copy {node.name}"),
            jobs.started(clone, node.name, "copy.sh", "clone", {}, server=server) as job,
        ):
            job.until()
        result = replace(result, copy_seconds=time.monotonic() - begun)
        with jobs.started(clone, node.name, "copy.sh", "try", environment) as job:
            with progress.step("promote the copy"):
                job.until("starting")
                begun = time.monotonic()
                job.until("promoted")
            result = replace(result, promotion_seconds=time.monotonic() - begun)
            with progress.step("read all its tables"):
                output = job.until()
    except StepFailed as error:
        return replace(result, problem=error.message)
    except HaopError as error:
        raise HaopError(f"the drill could not be completed: {error.message}", hint="repeat it") from error
    finally:
        helpers.remove_volume(cluster.runtime.containers(node.name), volume)
    counts, end = [*map(int, values(output, "rows"))], Lsn.parse(values(output, "position")[0])
    problem = f"the copy ends at {end}, but the follower had replayed {replayed}" if end < replayed else None
    return replace(
        result, problem=problem, tables=len(counts), rows=sum(counts), is_checked=bool(values(output, "checked"))
    )
