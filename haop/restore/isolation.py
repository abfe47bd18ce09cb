"""Keeps the database of a copy or a rehearsal from running jobs, and from reaching other servers.

Both barriers are put into the restored data before a server starts on them. They stay with the data and their backups,
and `haop up` removes them from every project that is no rehearsal.
"""

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import TYPE_CHECKING, NamedTuple

from haop.clients.postgres.connection import Unanswered, query
from haop.core.cluster import Cluster, sessions
from haop.core.engines.base import Upgradable
from haop.core.project import rendering
from haop.errors import HaopError, Refused
from haop.model.config.container import NODE
from haop.model.hint import Hint
from haop.model.service import Job
from haop.model.settings import ARCHIVE
from haop.system.programs import defer_signals
from haop.system.progress import Progress
from haop.system.waiting import wait_until

if TYPE_CHECKING:
    from haop.steps.protect.server import ProtectedServer

_FILE = "postgresql.auto.conf"
# These spellings tell haop's lines from the owner's, also after ALTER SYSTEM has rewritten the file.
_ZERO, _OFF = "000000", "FaLsE"
_PRELOAD, _WORKERS = "shared_preload_libraries", "max_worker_processes"
_TIMESCALE_WORKERS, _CRON_JOBS = "timescaledb.max_background_workers", "cron.launch_active_jobs"
# The worker of pgvecto.rs answers queries, TimescaleDB has a limit of its own, and the others start no worker.
_NEED_NO_LIMIT = {"", "vectors", "timescaledb", "auto_explain", "pg_stat_statements", "pgaudit"}
_RELEASE_JOBS = f"""COPY (SELECT WHERE false) TO PROGRAM
    $$sed "/ = '{_ZERO}'/d; / = '{_OFF}'/d" {_FILE} >{_FILE}.new && sync {_FILE}.new && mv {_FILE}.new {_FILE}$$"""
_EMPTY_RESULT = "DO $$ BEGIN EXECUTE format('COPY (SELECT WHERE false) TO %L', current_setting('haop.result')); END $$;"
_SECONDS = 60.0


class _Left(NamedTuple):
    """The result of `sql/isolation.sql`."""

    databases: Sequence[str] = ()
    holds_jobs: bool = False
    needs_restart: bool = False


def job_limits(preloaded: str, command_line: Mapping[str, str]) -> dict[str, str]:
    """Return the settings with which a server runs no jobs. A library that haop does not know gets no worker.

    Args:
        preloaded: the libraries that the restored data are known to have had, with commas.
        command_line: the settings in the command of a protected container, which override every file.

    Raises:
        Refused: the command overrides the only settings that would stop some jobs.

    >>> job_limits("vectors", {}), job_limits("", {"shared_preload_libraries": "timescaledb, pglogical"})
    ({}, {'max_worker_processes': '000000', 'timescaledb.max_background_workers': '000000'})
    >>> job_limits("pg_cron", {"max_worker_processes": "16"})
    {'max_worker_processes': '000000', 'cron.launch_active_jobs': 'FaLsE'}
    """
    named = f"{preloaded},{command_line.get(_PRELOAD, '')}"
    libraries = {name.strip(" '\"") for name in named.split(",")}
    may_have_any = "config_file" in command_line and _PRELOAD not in command_line  # No backup has that file.
    limits = {}
    if may_have_any or libraries - _NEED_NO_LIMIT:
        limits[_WORKERS] = _ZERO
    if may_have_any or "timescaledb" in libraries:
        limits[_TIMESCALE_WORKERS] = _ZERO
    if _WORKERS in command_line and (may_have_any or "pg_cron" in libraries):
        limits[_CRON_JOBS] = _OFF  # Older versions of pg_cron lack it.
    if command_line.get(_TIMESCALE_WORKERS, "0") != "0" and _TIMESCALE_WORKERS in limits:
        limits[_WORKERS] = _ZERO
    if _WORKERS in limits and command_line.get(_WORKERS, "0") != "0":
        has_no_own_limit = may_have_any or libraries - _NEED_NO_LIMIT - {"pg_cron"}
        is_on = (command_line.get(name, "0") not in {"0", "off"} for name in limits.keys() - {_WORKERS})
        if has_no_own_limit or any(is_on):
            raise Refused(
                f"this rehearsal would run the database's jobs, because the container's command sets {_WORKERS}",
                hint="remove that setting, create the container again, and repeat the command; if this machine "
                "replaces production, repeat it with --production",
            )
    return limits


def begin(cluster: Cluster, node: str, preloaded: str, progress: Progress) -> None:
    """Put the barriers into the restored data beside `node`, which have had these preloaded libraries."""
    configured = cluster.project.spec.parameters.get(_PRELOAD, "")
    limits = job_limits(f"{preloaded},{configured}", _command_line(cluster))
    statements = [query("restore/isolate"), *(_holding(name, value) for name, value in limits.items()), _EMPTY_RESULT]
    script = rendering.script("restore_sequences.sh", cluster.project.spec)
    image = cluster.engine.image if isinstance(cluster.engine, Upgradable) else None
    job = Job(name="isolation", script=script, arguments=("\n".join(statements),), environment={}, image=image)
    try:
        with (
            progress.step("turn off jobs and foreign servers"),
            closing(cluster.runtime.run_job(node, job, lambda _: None)) as output,
        ):
            b"".join(output)
    except HaopError as error:
        message = f"cannot turn off jobs and foreign servers, so the data were not restored: {error.message}"
        raise HaopError(message, hint="remove the cause, and repeat the command") from error


def require_none(cluster: Cluster, command: str) -> None:
    """Refuse a command after which `haop up` could no longer remove the barriers of a rehearsal."""
    if not cluster.project.spec.rehearsal:
        return
    left = (_left_on(cluster, node.name) for node in cluster.engine.observe().reachable)
    if any(barriers.databases or barriers.holds_jobs for barriers in left):
        raise Refused(
            f"this rehearsal runs no jobs and reaches no foreign server; after haop {command} that would last",
            hint=Hint("if it replaces production, first: haop restore machine --production", "restore"),
        )


def end(cluster: Cluster, progress: Progress) -> None:
    """Remove any barriers from the nodes that answer. Safe to repeat.

    The jobs need a restart. A protected container gets it here, and nodes from a later step of `haop up`.
    """
    status = cluster.engine.observe()
    left = {node.name: _left_on(cluster, node.name) for node in status.reachable}
    if status.primary and (databases := left[status.primary.name].databases):
        with progress.step("let the database reach its foreign servers"):
            for database in databases:
                with sessions.on_primary(cluster, database) as session:
                    session.execute(query("restore/end_isolation"))
    for node in [name for name in left if left[name].holds_jobs]:
        with progress.step(f"let {node} run jobs"):
            _release_jobs(cluster, node)
        left[node] = _left_on(cluster, node)
    if cluster.project.spec.container and NODE in left and left[NODE].needs_restart:
        with progress.step(f"restart {cluster.project.spec.container} for its jobs"):
            _restart_container(cluster)


def _command_line(cluster: Cluster) -> Mapping[str, str]:
    """Return the settings in the command of a protected container; none for the nodes of a cluster."""
    if not cluster.project.spec.container:
        return {}
    from haop.steps.drift.server_settings import command_settings  # noqa: PLC0415 - only a restore needs it

    container = _server(cluster).inspect()
    return command_settings(container["Config"]["Cmd"] or ())[0] if container else {}


def _server(cluster: Cluster) -> ProtectedServer:
    from haop.steps.protect.runtime import ContainerRuntime  # noqa: PLC0415 - It imports Docker's library.

    assert isinstance(cluster.runtime, ContainerRuntime)
    return cluster.runtime.server


def _holding(name: str, value: str) -> str:
    """Return the SQL that appends a setting to the file, once. ALTER SYSTEM would drop the owner's value."""
    line = f"{name} = '{value}'"
    return f"""DO $$ BEGIN
        IF pg_read_binary_file('{_FILE}') NOT LIKE $line$%{line}%$line$ THEN
            COPY (SELECT $line${line}$line$) TO PROGRAM 'cat >>{_FILE} && sync {_FILE}';
        END IF;
    END $$;"""


def _left_on(cluster: Cluster, node: str) -> _Left:
    # It answered a moment ago: the next observation reports it.
    with suppress(Unanswered), cluster.connected(node) as session:
        return _Left(*session.execute(query("restore/isolation")).fetchall()[0])
    return _Left()


def _release_jobs(cluster: Cluster, node: str) -> None:
    with cluster.connected(node) as session:
        loaded = session.execute("SELECT pg_conf_load_time()").fetchall()
        session.execute(_RELEASE_JOBS)
        session.execute("SELECT pg_reload_conf()")
        wait_until(
            lambda: session.execute("SELECT pg_conf_load_time()").fetchall() != loaded,
            deadline=_SECONDS,
            waiting_for=f"{node} to reload its settings",
        )


def _restart_container(cluster: Cluster) -> None:
    server = _server(cluster)
    inside = server.client()
    with defer_signals():  # The application has no database meanwhile.
        inside.docker.shut_down(inside.container.id, inside.container.server_user)
        server.containers.start(NODE)
    wait_until(
        lambda: cluster.engine.observe().sender(ARCHIVE) is not None,
        deadline=_SECONDS,
        pause=0.3,
        waiting_for="PostgreSQL to start, and to send its WAL",
    )
