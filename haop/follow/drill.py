"""`haop drill follower`: promote a throwaway copy of the follower, without a network and without keys, and read it."""

import time
from dataclasses import dataclass, replace

from haop.cluster import Cluster
from haop.docker import helpers
from haop.errors import HaopError, NoPrimary, Refused
from haop.follow import jobs
from haop.follow.application import readiness
from haop.model import settings
from haop.model.hint import only_up
from haop.model.lsn import Lsn
from haop.model.service import DiskFacts
from haop.model.text import size
from haop.postgres import replication
from haop.project.audit import audited
from haop.runtimes.jobs import StepFailed, values
from haop.state.core import pairing
from haop.system.progress import Progress

# Without these the copy could not replay its WAL, or read its tables.
_SETTINGS = """
SELECT format('%s = %L', name, setting) FROM pg_settings
WHERE name IN ('shared_preload_libraries', 'max_prepared_transactions', 'max_locks_per_transaction', 'max_connections')
"""
_LAST_COMMIT = "SELECT extract(epoch FROM pg_last_xact_replay_timestamp())::float8"
_DISK_FACTOR = 1.2


@dataclass(frozen=True, slots=True, kw_only=True)
class Proof:
    """The result of the drill."""

    problem: str | None = None  # of the database
    copy_seconds: float
    promotion_seconds: float | None = None  # from the start of the copy to its first write
    tables: int = 0
    rows: int = 0
    is_checked: bool = False  # by pg_amcheck, which an image may lack
    last_commit: float | None  # in seconds since 1970
    last_commit_age_seconds: float | None  # when the copy began
    application: readiness.Readiness | None = None  # None: none is adopted

    @property
    def failure(self) -> str | None:
        """The first reason why the drill has failed; None if it has passed."""
        if not self.problem and self.application and self.application.fails:
            return self.application.problems[0].message
        return self.problem


def run(cluster: Cluster, progress: Progress) -> Proof:
    """The follower is only read, and the source need not answer.

    Raises:
        Refused: this cluster is no follower, or the disk has no room for the copy.
        NoPrimary: the follower's server does not answer.
    """
    project, spec = cluster.project, cluster.project.spec
    if not spec.follows:
        own = pairing.read(project.records)
        hint = f"run it on {own.peer}" if own else "set one up on a second machine: haop follow ssh://USER@HOST/FOLDER"
        raise Refused("this cluster is no follower", hint=hint)
    if not (standbys := cluster.engine.observe().standbys):
        raise NoPrimary("drill not run: the follower's server does not answer", hint=only_up())
    name, contact, begun = standbys[0].name, pairing.contact(project.records), time.time()
    with cluster.connected(name) as session:
        session.answer_seconds = 60
        needed = int(replication.total_database_bytes(session) * _DISK_FACTOR)
        lines = "\n".join(line for (line,) in session.execute(_SETTINGS))
        last_commit = session.execute(_LAST_COMMIT).fetchall()[0][0] or (contact.last_commit if contact else None)
    if isinstance(disk := cluster.runtime.disk(name), DiskFacts) and disk.free_bytes < needed:
        raise Refused(
            f"the copy needs {size(needed)}, and {size(disk.free_bytes)} are free", hint="make room on the disk"
        )
    with audited(project, "drill follower") as outcome:
        proof = Proof(
            copy_seconds=0, last_commit=last_commit, last_commit_age_seconds=last_commit and begun - last_commit
        )
        if spec.application.service:  # first: the load of the drill may delay the copy of the files
            with progress.step("examine the application"):
                proof = replace(proof, application=readiness.examine(cluster, name))
        proof = _on_a_copy(cluster, proof, lines, standbys[0].server.lsn, progress)
        outcome.status = "failed" if proof.failure else "done"
        outcome.detail = proof.failure or f"read {proof.rows} rows in {proof.tables} tables"
    if not proof.failure:
        pairing.update(project.records, lambda own: replace(own, proved_at=begun))
    return proof


def _on_a_copy(cluster: Cluster, proof: Proof, lines: str, replayed: Lsn, progress: Progress) -> Proof:
    spec = cluster.project.spec
    node, volume = spec.nodes[0], f"haop-drill-{spec.name}"
    # The steps run on the volume of a node: this one has the throwaway volume in place of its own.
    copy = Cluster.of(replace(cluster.project, spec=replace(spec, nodes=(replace(node, volume=volume),))))
    environment = {
        "HAOP_SETTINGS": lines,
        "HAOP_SUPERUSER": cluster.secrets.admin_user,
        "HAOP_OPTIONS": settings.options(settings.restore_settings(spec.postgres)),
    }
    begun, server = time.monotonic(), cluster.runtime.endpoint(node.name, peers=True)
    try:
        with (
            progress.step(f"copy {node.name}"),
            jobs.started(copy, node.name, "copy.sh", "clone", {}, server=server) as job,
        ):
            job.until()
        proof = replace(proof, copy_seconds=time.monotonic() - begun)
        with jobs.started(copy, node.name, "copy.sh", "try", environment) as job:
            with progress.step("promote the copy"):
                job.until("starting")
                begun = time.monotonic()
                job.until("promoted")
            proof = replace(proof, promotion_seconds=time.monotonic() - begun)
            with progress.step("read all its tables"):
                output = job.until()
    except StepFailed as error:
        return replace(proof, problem=error.message)
    except HaopError as error:
        raise HaopError(f"the drill could not be completed: {error.message}", hint="repeat it") from error
    finally:
        helpers.remove_volume(cluster.runtime.containers(node.name), volume)
    counts, end = [*map(int, values(output, "rows"))], Lsn.parse(values(output, "position")[0])
    problem = f"the copy ends at {end}, but the follower had replayed {replayed}" if end < replayed else None
    return replace(
        proof, problem=problem, tables=len(counts), rows=sum(counts), is_checked=bool(values(output, "checked"))
    )
