"""`haop check`: tests replication on every node, and names what it could not test."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain

from haop.agent import maintenance
from haop.clients.postgres import examine, roles
from haop.clients.postgres.connection import Login, Unanswered, connected
from haop.core.cluster import Cluster, access
from haop.core.operations import status as status_operation
from haop.core.operations.status import Assessment
from haop.diagnostics.check import application, damage, queries, repair
from haop.diagnostics.check.compare import TableComparison
from haop.diagnostics.check.results import (
    Check,
    CheckReport,
    NotRead,
    Outcome,
    Reading,
    Unreadable,
    judge_role,
    judge_tables,
)
from haop.errors import ConnectionFailed, HaopError, NoPrimary, Refused
from haop.model.config.table import did_you_mean
from haop.model.diagnosis import hba_problems
from haop.model.hint import Hint
from haop.model.status import NoAnswer, Reachable, Unreachable, no_primary_error
from haop.system.progress import Progress

# A query on a standby may block replay for 10 s (max_standby_streaming_delay in the rendered settings).
PATIENCE_SECONDS = 15.0
_BROKEN_ROUTES = {"endpoint-refused", "pooler-refused", "service-replaced"}
_STOPPED_ROUTES = {("addon-down", "endpoint"), ("addon-down", "pooler")}  # code and service
_FINDINGS_AS_CHECKS = {"archiving", "path-outside", "tablespace", *_BROKEN_ROUTES, *access.CODES}
_LOOPBACK = {"127.0.0.1", "::1", "localhost"}


def check(
    cluster: Cluster,
    progress: Progress,
    *,
    contents: bool,
    url: str | None = None,
    patience: float = PATIENCE_SECONDS,
    database: str | None = None,
    role: str | None = None,
) -> CheckReport:
    """Run all checks. Writes one token for each table to the WAL, and creates haop's reading role if it is missing.

    Args:
        cluster: the primary must answer; other nodes that do not answer are "not compared".
        progress: reports each step.
        contents: compare checksums of the contents, not only row counts.
        url: the health endpoint of an application, to compare with the cluster.
        patience: seconds to wait for a standby to replay.
        database: compare only the tables of this one.
        role: the role whose login is checked; default: the owner of each further database, or of `database`.

    Raises:
        Refused: there is no such database, or `haop.toml` has no such role.
        NoPrimary: no node accepts writes, or two do, or the primary stopped answering.
    """
    logins = _logins(cluster, database, role)
    assessment = status_operation.observe(cluster)
    status = assessment.status
    if breached := next(iter(status.fence_broken), None):
        raise NoPrimary(
            f"{breached.name} is fenced, but a server is running on its data: {breached.service.intruder}",
            hint=Hint(f"stop it and make {breached.name} a standby: haop rejoin {breached.name}", "rejoin"),
        )
    if not status.primary:
        names = " and ".join(node.name for node in status.primaries)
        raise no_primary_error(
            status, f"{names} both accept writes" if names else "no node accepts writes", "haop status"
        )
    checking = _CheckRun(cluster, assessment, status.primary, progress, contents=contents, patience=patience)
    result = checking.run(database, logins)
    if url is None:
        return result
    with progress.step(f"check the application at {url}"):
        answer = application.check(url, cluster.engine.observe())  # observe again: the tables may have taken hours
    return replace(result, checks=(*result.checks, answer))


def _logins(cluster: Cluster, database: str | None, role: str | None) -> list[Login]:
    """Return the logins to test. The application's login is left out by default: a finding covers it."""
    spec = cluster.project.spec
    if role is not None:
        return [cluster.accounts.declared(spec.database_and_role(database, role)[0], role)]
    wanted = spec.databases if database is None else [each for each in spec.all_databases if each.name == database]
    return [cluster.accounts.declared(each.name, each.owner) for each in wanted]


class _CheckRun:
    """One run, against the nodes as they were observed."""

    def __init__(
        self,
        cluster: Cluster,
        assessment: Assessment,
        primary: Reachable,
        progress: Progress,
        *,
        contents: bool,
        patience: float,
    ) -> None:
        self.cluster, self.assessment, self.primary, self.progress = cluster, assessment, primary, progress
        self.status = status = assessment.status
        self.contents, self.patience = contents, patience
        self.admin = cluster.accounts.admin
        self.standbys = {node.name: node.endpoint for node in status.standbys}
        self.down = [node for node in status.nodes if isinstance(node, Unreachable)]

    def run(self, only: str | None, logins: Sequence[Login]) -> CheckReport:
        step = self.progress.step
        try:
            databases = self.databases(only)
            self.require_reader()
            with step("every standby replays a token written on the primary"):
                checks = [*self.replay()]
            with step("check that standbys refuse writes; check the replication role, TLS and pg_hba.conf"):
                checks += chain(self.read_only(), [self.replication_role()], self.tls(), self.hba(), self.findings())
                checks += chain.from_iterable(map(self.login, logins))
        except ConnectionFailed as error:
            message = f"the primary {self.primary.name} stopped answering: {error.message}"
            raise NoPrimary(message, hint="haop status") from error
        readings: list[Reading] = []
        for name, allows_connections in databases:
            with step(f"compare the tables of {name} on all nodes, each at one WAL position") as report:
                checks += self.tables(name, readings, report) if allows_connections else self.closed(name)
        hint = repair.hint(self.primary.name, readings, has_backups=self.cluster.project.spec.has_archive)
        differing = (self.table_check, Outcome.DIFFERENT)
        return CheckReport(
            at=self.status.at,
            primary=self.primary.name,
            checks=tuple(replace(row, hint=hint) if (row.check, row.outcome) == differing else row for row in checks),
            readings=tuple(readings),
            findings=self.assessment.findings,
        )

    def databases(self, only: str | None) -> list[tuple[str, bool]]:
        """The databases to compare, and whether each allows connections."""
        found = dict(examine.databases(self.primary.endpoint, self.admin))
        if only is not None and only not in found:
            raise Refused(
                f"there is no database {only!r}{did_you_mean(only, found)}", hint=f"databases: {', '.join(found)}"
            )
        return [(name, is_open) for name, is_open in found.items() if only in {None, name}]

    def require_reader(self) -> None:
        """Refuse if haop's role for reading tables is missing."""
        with connected(self.primary.endpoint, self.admin, answer_seconds=self.patience) as link:
            if not link.execute("SELECT 1 FROM pg_roles WHERE rolname = %s", [roles.READER]).fetchone():
                raise Refused(f"the role {roles.READER} is missing", hint=Hint("create it: haop up", "up"))

    def replay(self) -> Iterator[Check]:
        results = queries.replay_seconds(self.primary.endpoint, self.standbys, self.admin, deadline=self.patience)
        for name, result in results.items():
            if isinstance(result, float):
                evidence = f"replayed a token written on {self.primary.name}"
                yield Check(check="replay", node=name, outcome=Outcome.OK, evidence=evidence, seconds=result)
            else:
                hint = f"haop status, then haop logs --node {name}"
                yield Check(check="replay", node=name, outcome=Outcome.DIFFERENT, evidence=result, hint=hint)
        yield from self.unanswered("replay")

    def read_only(self) -> Iterator[Check]:
        def refuses(node: Reachable) -> Check:
            code, message = queries.refusal(node.endpoint, self.admin)
            outcome = Outcome.OK if code == queries.READ_ONLY else Outcome.DIFFERENT
            return Check(check="read-only", node=node.name, outcome=outcome, evidence=f"{code}: {message}")

        yield from (self.run_check("read-only", node, refuses) for node in self.status.standbys)
        yield from self.unanswered("read-only")

    def replication_role(self) -> Check:
        role = self.cluster.secrets.replication_user
        spec = self.cluster.project.spec
        facts = queries.role_facts(self.primary.endpoint, self.admin, role, adopted=spec.application.is_adopted)
        # Not only with sync_strict, which an operator removes for a while to go on with one copy.
        uses_slots = spec.copies_slots or (spec.hosts and spec.has_archive)
        excess = judge_role(role, facts, needs={maintenance.DATABASE, maintenance.FALLBACK} if uses_slots else ())
        return Check(
            check="replication-role",
            node=self.primary.name,
            outcome=Outcome.DIFFERENT if excess else Outcome.OK,
            evidence=f"{role}: {'; '.join(excess)}" if excess else f"{role} can replicate, and nothing else",
            hint=f"revoke it from {role} or PUBLIC: REVOKE CONNECT ON DATABASE ... FROM PUBLIC" if excess else None,
        )

    def tls(self) -> Iterator[Check]:
        has_tls = self.cluster.runtime.tls
        versions = dict(queries.encryption(self.primary.endpoint, self.admin).streams)

        def encrypts(node: Reachable) -> Check:
            encryption = queries.encryption(node.endpoint, self.admin)
            outcome, evidence = Outcome.OK, "ssl is on"
            if not has_tls:
                addresses = encryption.listens_on
                is_local = {address.strip() for address in addresses.split(",")} <= _LOOPBACK
                outcome = Outcome.SKIPPED if is_local else Outcome.DIFFERENT
                evidence = "no TLS in this build, " + ("loopback only" if is_local else f"listens on {addresses}")
            elif not encryption.on:
                outcome, evidence = Outcome.DIFFERENT, "ssl is off"
            elif node.name in self.standbys and not versions.get(node.name):
                is_connected = node.name in versions
                outcome = Outcome.DIFFERENT if is_connected else Outcome.NOT_COMPARED
                evidence = f"ssl is on, but replication {'does not use it' if is_connected else 'is not connected'}"
            elif node.name in self.standbys:
                evidence = f"ssl is on, replication uses {versions[node.name]}"
            return Check(check="tls", node=node.name, outcome=outcome, evidence=evidence)

        yield from (self.run_check("tls", node, encrypts) for node in self.status.reachable)
        yield from self.unanswered("tls")

    def hba(self) -> Iterator[Check]:
        def has_strict_rules(node: Reachable) -> Check:
            rules = queries.rules(node.endpoint, self.admin)
            weak = hba_problems(rules)
            return Check(
                check="pg_hba",
                node=node.name,
                outcome=Outcome.DIFFERENT if weak else Outcome.OK,
                evidence="; ".join(weak) or f"{len(rules)} lines, each scram-sha-256 or reject",
                hint=Hint(
                    "remove stack/pg_hba.conf, then haop up: it writes the file again and reloads every node", "up"
                )
                if weak
                else None,
            )

        yield from (self.run_check("pg_hba", node, has_strict_rules) for node in self.status.reachable)
        yield from self.unanswered("pg_hba")

    def login(self, login: Login) -> Iterator[Check]:
        who, where = login.user, login.database
        hint = Hint(
            f'apply haop.toml and .env: haop up; let a role in: GRANT CONNECT ON DATABASE "{where}" TO "{who}"', "up"
        )

        def admits(node: Reachable) -> Check:
            try:
                read_only = roles.is_read_only(node.endpoint, login)
            except Unanswered as error:
                if error.kind is not NoAnswer.DENIED:
                    raise
                evidence = f"{who} cannot connect to {where}: {error.message}"
                return Check(check="login", node=node.name, outcome=Outcome.DIFFERENT, evidence=evidence, hint=hint)
            evidence = f"{who} can connect to {where}{', read-only' if read_only else ''}"
            return Check(check="login", node=node.name, outcome=Outcome.OK, evidence=evidence)

        yield from (self.run_check("login", node, admits) for node in self.status.reachable)
        yield from self.unanswered("login")

    def findings(self) -> Iterator[Check]:
        """The findings of `haop status` that no other check covers."""
        for finding in self.assessment.findings:
            if finding.code in _FINDINGS_AS_CHECKS or (finding.code, finding.node) in _STOPPED_ROUTES:
                yield Check(
                    check=finding.code,
                    node=finding.node or self.primary.name,
                    outcome=Outcome.DIFFERENT,
                    evidence=finding.message,
                    hint=finding.hint,
                )

    def tables(self, database: str, readings: list[Reading], report: Callable[[str], None]) -> Iterator[Check]:
        if not self.standbys:
            yield from self.uncompared(database, "no standby answers")
            yield from self.primary_tables(database, readings, report)
            return
        reader, admin = (replace(login, database=database) for login in (self.cluster.accounts.reader, self.admin))
        endpoints = {self.primary.name: self.primary.endpoint, **self.standbys}
        try:
            with TableComparison(
                endpoints, self.primary.name, reader, admin, contents=self.contents, patience=self.patience
            ) as comparing:
                compared = comparing.readings(comparing.tables(), report)
        except ConnectionFailed as error:
            yield from self.uncompared(database, error.message)
            return
        unread = {node.name: NotRead(node.reason) for node in self.down}
        compared = tuple(replace(reading, answers={**reading.answers, **unread}) for reading in compared)
        readings += compared
        yield from judge_tables(self.table_check, self.primary.name, [*self.standbys, *unread], database, compared)

    def primary_tables(self, database: str, readings: list[Reading], report: Callable[[str], None]) -> Iterator[Check]:
        """A row for each table that the primary cannot read."""
        row = partial(Check, check=self.table_check, node=self.primary.name)
        try:
            for reading in damage.on_primary(self.cluster, self.status, database, report, contents=self.contents):
                readings.append(reading)
                answer = reading.answers[self.primary.name]
                assert isinstance(answer, Unreadable)
                evidence = f"{database}: {reading.table.quoted}: cannot be read: {answer.reason}"
                yield row(outcome=Outcome.DIFFERENT, evidence=evidence)
        except HaopError as error:
            yield row(outcome=Outcome.NOT_COMPARED, evidence=f"{database}: {error.message}")

    def closed(self, database: str) -> Iterator[Check]:
        yield from self.uncompared(database, "the database allows no connections")

    @property
    def table_check(self) -> str:
        return "contents" if self.contents else "rows"

    def uncompared(self, database: str, why: str) -> Iterator[Check]:
        for name in (*self.standbys, *(node.name for node in self.down)):
            yield Check(check=self.table_check, node=name, outcome=Outcome.NOT_COMPARED, evidence=f"{database}: {why}")

    def run_check(self, name: str, node: Reachable, check: Callable[[Reachable], Check]) -> Check:
        try:
            return check(node)
        except ConnectionFailed as error:
            return Check(check=name, node=node.name, outcome=Outcome.NOT_COMPARED, evidence=error.message)

    def unanswered(self, name: str) -> Iterator[Check]:
        for node in self.down:
            evidence = f"no answer: {node.reason}"
            yield Check(check=name, node=node.name, outcome=Outcome.NOT_COMPARED, evidence=evidence)
