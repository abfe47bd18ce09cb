"""The pooler's hooks and findings. During a switchover, PgBouncer's clients wait and get no error."""

import csv
import logging
import re
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from haop.addons.pooler.config import READS, Pooler, poolers
from haop.clients.postgres import roles
from haop.clients.postgres.connection import Login, Unanswered, connected, query
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.cluster.routes import Route
from haop.core.engines.base import EventCallback
from haop.core.runtimes.base import Runtime
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.model.authentication import POOLER, derived_password
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.service import Endpoint, Service, State
from haop.model.status import ClusterStatus
from haop.model.text import one_line
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_READY_SECONDS = 10.0
_TO_STANDBY = "it leads to a standby"
_PREPARED_STATEMENTS_SINCE = (1, 21)  # templates/pooler/config.sh has it, too

_VALUE_START = re.compile(r'\b\d|[^\w .,;*()"=]')
_HEAD = 60  # characters


class PoolerFeature(Feature):
    def before_up(self, cluster: Cluster) -> None:
        """Refuse a database that clients could not reach, because its name means something else to the pooler."""
        spec = cluster.project.spec
        names = {database.name for database in spec.all_databases}
        taken = {f"{name}{READS}" for name in names} | ({"pgbouncer"} - {spec.database})
        if poolers(spec.sidecars) and (clashing := sorted(names & taken)):
            hint = f"choose another name in haop.toml: pgbouncer is its console, NAME{READS} a standby's database NAME"
            raise Refused(f"the pooler needs the name {clashing[0]} for itself", hint=hint)

    def before_clones(self, cluster: Cluster, progress: Progress) -> None:
        self.after_up(cluster, progress)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Create the pooler's role and function on the primary, and wait until the pooler leads there."""
        if poolers(cluster.project.spec.sidecars) and (primary := cluster.engine.observe().primary):
            password = derived_password(cluster.secrets.admin_password, POOLER)
            _prepare_server(primary.endpoint, cluster.accounts.admin, password)
            with suppress(DeadlineExceeded):  # then `haop status` says why
                wait_until(
                    lambda: all(found.severity is Severity.INFO for found in _access_findings(cluster, primary.name)),
                    deadline=_READY_SECONDS,
                    pause=0.1,
                    waiting_for="the pooler",
                )

    def warnings(self, cluster: Cluster) -> tuple[Finding, ...]:
        """The `version_findings` of the running pooler."""
        try:
            return version_findings(version(cluster))
        except HaopError:  # `haop status` reports a pooler that does not run
            return ()

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterable[Finding]:
        return _access_findings(cluster, status.primary.name) if status.primary else ()

    def routes(self, cluster: Cluster) -> Iterator[Route]:
        spec = cluster.project.spec
        if not poolers(spec.sidecars) or not (primary := cluster.engine.observe().primary):
            return
        if _is_superuser(primary.endpoint, cluster.accounts.admin, spec.owner):
            return
        for name, pooler in poolers(spec.sidecars).items():
            if cluster.runtime.state(name).state is not State.UNKNOWN:
                address, inside = Endpoint("127.0.0.1", pooler.port), name if spec.hosts else None
                yield Route(address=address, failure=_refused(name), inside=inside, pooled=True)

    def forget_timelines(self, cluster: Cluster) -> None:
        for pooled in RunningPooler.of(cluster):
            pooled.runtime.run_script(pooled.service, "forget")

    @contextmanager
    def around_planned_stop(
        self, cluster: Cluster, note: EventCallback, *, force: bool, cancellable: bool
    ) -> Iterator[EventCallback]:
        """Pause the clients during a planned stop; the pooler finds the new primary by itself."""
        if not (found := RunningPooler.of(cluster)):
            yield note
            return

        def on_event(event: str, node: str) -> None:
            if event == "stopping":
                with ThreadPoolExecutor(len(found), thread_name_prefix="pooler") as pool:
                    try:
                        [*pool.map(lambda pooled: pooled.hold(force=force), found)]
                    except HaopError:
                        if cancellable:
                            raise
            note(event, node)

        try:
            yield on_event
        except BaseException:  # resume the clients on whichever node is the primary
            for pooled in found:
                with tolerated(f"the clients of {pooled.service.name} may still be paused"):
                    pooled.resume()
            raise


FEATURE = PoolerFeature()


@dataclass(frozen=True, slots=True)
class RunningPooler:
    """A running pooler."""

    cluster: Cluster
    runtime: Runtime
    service: Service

    @classmethod
    def of(cls, cluster: Cluster) -> tuple[RunningPooler, ...]:
        """The running poolers of a cluster; with several hosts, one per host."""
        runtime, names = cluster.runtime, poolers(cluster.project.spec.sidecars)
        running = [name for name in names if runtime.state(name).state is State.RUNNING]
        services = cluster.services() if running else {}
        return tuple(cls(cluster, runtime, services[name]) for name in running)

    def hold(self, *, force: bool = False) -> None:
        """Block new transactions, and wait for open ones. With `force`, terminate those that outlast the timeout.

        Raises:
            Refused: a transaction is still open; the clients are resumed.
        """
        pooler = poolers(self.cluster.project.spec.sidecars)[self.service.name]
        seconds = pooler.pause_timeout_seconds
        try:
            blocked = self.runtime.run_script(self.service, "hold", str(seconds), str(pooler.longest_wait_seconds))
        except HaopError as error:  # its clients get errors in any case
            _LOG.warning("the pooler's clients do not wait: %s", error.message)
            return
        if not blocked.strip():
            return
        primary, admin = self.cluster.engine.observe().primary, self.cluster.accounts.admin
        transactions = _long_transactions(primary.endpoint, admin, seconds, terminate=force) if primary else ()
        if not force:
            what = "; ".join(transactions) or "it has ended by now"
            message = f"the pooler waits for a transaction, which haop switchover --force would end: {what}"
            raise Refused(message, hint="try again")
        self.hold()  # even if none was found: the hold of another host's pooler may have terminated it first

    def resume(self) -> None:
        """Allow new transactions again."""
        self.runtime.run_script(self.service, "resume")


def version(cluster: Cluster) -> str:
    """The version of the PgBouncer package; "" if there is no pooler.

    Raises:
        HaopError: the pooler is not running.
    """
    if not poolers(cluster.project.spec.sidecars):
        return ""
    if not (pooled := RunningPooler.of(cluster)):
        raise HaopError("the pooler does not run")
    return pooled[0].runtime.run_script(pooled[0].service, "version").strip()


def version_findings(package: str) -> tuple[Finding, ...]:
    """A warning if that version cannot keep the prepared statements of its clients.

    >>> [len(version_findings(each)) for each in ("1.18.0-1+deb12u1", "1.20.1", "1.21.0", "")]
    [1, 1, 0, 0]
    """
    if not package or tuple(map(int, re.findall(r"\d+", package)[:2])) >= _PREPARED_STATEMENTS_SINCE:
        return ()
    return (
        Finding(
            code="pooler-prepared-statements",
            severity=Severity.WARNING,
            message=f"prepared statements need PgBouncer 1.21 or newer: they fail with the installed {package}",
            hint="install a newer one, as from apt.postgresql.org; or turn them off in the driver "
            "(psycopg: prepare_threshold=None; JDBC: prepareThreshold=0)",
        ),
    )


def pools(cluster: Cluster) -> tuple[Mapping[str, str], ...]:
    """The rows of SHOW POOLS of each pooler that answers, without the console's, with the added key `pooler`."""
    rows: list[Mapping[str, str]] = []
    with suppress(HaopError):  # reported by a finding
        for pooled in RunningPooler.of(cluster):
            with suppress(HaopError):  # the same; the other poolers still count
                table = csv.DictReader(pooled.runtime.run_script(pooled.service, "pools").splitlines(keepends=True))
                rows += [{**row, "pooler": pooled.service.name} for row in table if row["database"] != "pgbouncer"]
    return tuple(rows)


def _prepare_server(primary: Endpoint, admin: Login, password: str) -> None:
    """Create the pooler's role and auth function in haop's database, and set its password. Idempotent.

    Raises:
        ConnectionFailed: the server does not answer, or refuses it.
    """
    with connected(primary, admin) as link:
        link.execute("SET synchronous_commit = local")
        link.execute(query("addons/pooler/pooler"))
        roles.ensure_passwords(link, {POOLER: password})


def _is_superuser(primary: Endpoint, admin: Login, role: str) -> bool:
    """Whether the role is a superuser, which PgBouncer refuses.

    Raises:
        Unanswered: the server does not answer.
    """
    with connected(primary, admin) as link:
        return link.execute("SELECT 1 FROM pg_roles WHERE rolname = %s AND rolsuper", [role]).fetchone() is not None


def _long_transactions(primary: Endpoint, admin: Login, seconds: float, *, terminate: bool = False) -> tuple[str, ...]:
    """Describe each transaction of an ordinary role that is older than `seconds`, the oldest first.

    With `terminate`, their sessions are terminated.
    """
    with connected(primary, admin) as link:
        rows = link.execute(
            "SELECT pid, usename, extract(epoch FROM now() - xact_start)::int, state, query FROM pg_stat_activity"
            " WHERE backend_type = 'client backend' AND now() - xact_start > %s * interval '1 s'"
            " AND usesysid NOT IN (SELECT oid FROM pg_roles WHERE rolsuper) ORDER BY xact_start",
            [seconds],
        ).fetchall()
        if terminate:
            for pid, *_ in rows:
                link.execute("SELECT pg_terminate_backend(%s)", [pid])
    return tuple(
        f"process {pid} of {user}, {state} for {age} s ({_head(text)})" for pid, user, age, state, text in rows
    )


def _head(statement: str) -> str:
    """A statement up to its first value or comment, which may be secret: messages go into the audit trail.

    >>> _head("UPDATE t1  SET pin = 1234"), _head("ALTER ROLE a PASSWORD 'b'"), _head("BEGIN")
    ('UPDATE t1 SET pin = ...', 'ALTER ROLE a PASSWORD ...', 'BEGIN')
    """
    line = " ".join(statement.split())
    head = _VALUE_START.split(line, maxsplit=1)[0][:_HEAD]
    return head if head == line else f"{head}..."


def _access_findings(cluster: Cluster, primary: str) -> Iterator[Finding]:
    """Findings for a running PgBouncer that is paused, refuses the application, or has lost the primary."""
    spec = cluster.project.spec
    if not poolers(spec.sidecars):
        return
    with suppress(Unanswered):  # reported by another finding
        if _is_superuser(cluster.runtime.endpoint(primary), cluster.accounts.admin, spec.owner):
            yield Finding(
                code="pooler-superuser",
                severity=Severity.INFO,
                message=f"{spec.owner} cannot use the pooler: it is a superuser",
                hint="connect to the endpoint (haop dsn --route endpoint) or to the nodes (haop dsn)",
            )
            return
    for name, pooler in poolers(spec.sidecars).items():
        is_running = cluster.runtime.state(name).state is State.RUNNING  # else another finding reports it
        if is_running and (why := _problem_on_host(cluster, name) if spec.hosts else _problem(cluster, pooler)):
            found = _refused(name)
            yield replace(found, message=f"{found.message}: {why}")


def _problem(cluster: Cluster, pooler: Pooler) -> str | None:
    login = replace(cluster.accounts.application, pooled=True)
    try:
        return _TO_STANDBY if roles.is_read_only(Endpoint("127.0.0.1", pooler.port), login) else None
    except Unanswered as error:
        return error.message


def _problem_on_host(cluster: Cluster, name: str) -> str | None:
    """Check in the pooler's container that it leads to the primary; return the problem, or None.

    Each pooler listens only on its own host.
    """
    try:
        return _TO_STANDBY if cluster.runtime.run_script(cluster.sidecar(name), "check").strip() == "on" else None
    except HaopError as error:
        return one_line(error.reason.rpartition("failed: ")[2])  # without the preamble of psql


def _refused(name: str) -> Finding:
    return Finding(
        code="pooler-refused",
        severity=Severity.ERROR,
        node=name,
        message="the application cannot write through the pooler",
        hint=Hint(f"create what it needs: haop up; see why: haop logs --node {name}", "up"),
    )
