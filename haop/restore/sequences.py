"""Advances the sequences of restored data before any server starts on them, so that no id is issued twice.

They get the former primary's values, which are read last, under locks that stay until it stops. If those are lost, they
skip ahead.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace

from haop.agent import maintenance
from haop.clients.postgres.connection import BoundedConnection, connected, query
from haop.clients.postgres.sequences import SKIPPED as SKIPPED  # noqa: PLC0414 - for the restores' messages
from haop.clients.postgres.sequences import skip_statement
from haop.core.cluster import Cluster
from haop.core.engines.base import Upgradable
from haop.core.project import rendering
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.service import Endpoint, Job
from haop.model.text import one_line
from haop.system.progress import Progress

REISSUED = "later ids will be issued again, and old links or tokens may then open other users' rows"

_NOT_KEPT = "cannot keep the sequences, so nothing was changed"
_NOT_KEPT_HINT = "remove the cause and repeat the command, or repeat it with --no-keep-sequences"
_ANSWER_SECONDS = 120.0
_PER_ARGUMENT = 2_000  # Linux allows 128 KiB for an argument
_NAMES_SHOWN = 5
_RESULT = "DO $$ BEGIN EXECUTE format('COPY pg_temp.result TO %L', current_setting('haop.result')); END $$;"
_EMPTY_RESULT = "DO $$ BEGIN EXECUTE format('COPY (SELECT WHERE false) TO %L', current_setting('haop.result')); END $$;"


@dataclass(frozen=True, slots=True)
class Survey:
    """The databases of the present data that have sequences; or why they cannot be read."""

    databases: Sequence[str] = ()
    problem: str | None = None


def survey(cluster: Cluster, *, is_required: bool) -> Survey:
    """Find out whether the present data have sequences that a restore could keep.

    Raises:
        Refused: keeping them `is_required`, and a primary runs, but one of its databases cannot be read.
    """
    endpoint = None
    try:
        endpoint = _primary(cluster)
        return Survey(_databases(cluster, endpoint))
    except HaopError as error:
        if endpoint and is_required:
            raise Refused(f"{_NOT_KEPT}: {error.message}", hint=_NOT_KEPT_HINT) from error
        return Survey(problem=error.message)


@contextmanager
def kept(cluster: Cluster, node: str, progress: Progress) -> Iterator[list[str]]:
    """Advance the sequences of the restored data beside `node` to those of the primary, and yield the warnings.

    The primary issues no number until the block ends, so the block must stop it.

    Raises:
        HaopError: the sequences could not be read or set; the cluster goes on as before.
    """
    with ExitStack() as sessions:
        try:
            with progress.step("keep the sequences at their highest values") as say:
                endpoint = _primary(cluster)
                former = {name: _hold(cluster, endpoint, name, sessions) for name in _databases(cluster, endpoint)}
                say("inserts wait from here on")
                lines = _run(cluster, node, f"{_keep_statements()}{_RESULT}\n", former)
        except HaopError as error:
            raise HaopError(f"{_NOT_KEPT}: {error.message}", hint=_NOT_KEPT_HINT) from error
        yield _warnings(lines)


def read(cluster: Cluster, databases: Sequence[str]) -> dict[str, list[str]]:
    """Return the primary's sequences by database, without a lock. Raises `HaopError`."""
    endpoint, values = _primary(cluster), {}
    for database in databases:
        with _session(cluster, endpoint, database) as link:
            values[database] = _values(link)
    return values


def advance_staged(cluster: Cluster, node: str, former: Mapping[str, Sequence[str]]) -> list[str]:
    """Advance the sequences of the restored data beside `node` to those that `read` has given; return the warnings."""
    return _warnings(_run(cluster, node, f"{_keep_statements()}{_RESULT}\n", former))


def advance(cluster: Cluster, former: Mapping[str, Sequence[str]]) -> None:
    """Do the same on the primary, while no client writes."""
    endpoint = _primary(cluster)
    with _session(cluster, endpoint, cluster.accounts.admin.database) as link:
        present = {name for (name,) in link.execute(query("addons/unreplicated/databases"))}
    for database in present & former.keys():
        with _session(cluster, endpoint, database) as link:
            link.execute("SET synchronous_commit = local; SET session_replication_role = replica")
            link.execute("SELECT set_config('haop.former', %s, false)", [" ".join(former[database])])
            link.execute(_keep_statements())


def skip_ahead(cluster: Cluster, node: str, progress: Progress) -> None:
    """Advance the sequences of the restored data beside `node` past the ids that the lost data may have issued."""
    try:
        with progress.step("skip ids ahead"):
            _run(cluster, node, f"\n{skip_statement()}\n{_EMPTY_RESULT}", {})  # An empty line ends a transaction.
    except HaopError as error:
        hint = f"{_NOT_KEPT_HINT} (for a lost machine: --no-skip-ids)"
        raise HaopError(f"cannot skip ids ahead, so the data were not restored: {error.message}", hint=hint) from error


def _primary(cluster: Cluster) -> Endpoint:
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary")
    return primary.endpoint


def _databases(cluster: Cluster, endpoint: Endpoint) -> list[str]:
    """Return the databases that have sequences."""
    with _session(cluster, endpoint, cluster.accounts.admin.database) as link:
        names = [
            name for (name,) in link.execute(query("addons/unreplicated/databases")) if name != maintenance.DATABASE
        ]
    found = []
    for name in names:
        with _session(cluster, endpoint, name) as link:
            if link.execute("SELECT FROM pg_sequence LIMIT 1").rowcount:
                found.append(name)
    return found


@contextmanager
def _session(cluster: Cluster, endpoint: Endpoint, database: str) -> Iterator[BoundedConnection]:
    login = replace(cluster.accounts.admin, database=database)
    with connected(endpoint, login, answer_seconds=_ANSWER_SECONDS) as link, closing(link):  # its server may be gone
        yield link


def _hold(cluster: Cluster, endpoint: Endpoint, database: str, sessions: ExitStack) -> list[str]:
    """Lock the sequences of a database until `sessions` closes, and return them as `keep_sequences.sql` reads them."""
    with ExitStack() as stack:
        link = stack.enter_context(_session(cluster, endpoint, database))
        link.execute("BEGIN")
        link.execute(query("restore/hold_sequences"))
        values = _values(link)
        sessions.enter_context(stack.pop_all())
    return values


def _values(link: BoundedConnection) -> list[str]:
    link.execute(query("restore/sequence_position"))
    return [f"{oid}:{name}:{last}" for oid, name, last in link.execute(query("restore/sequences"))]


def _keep_statements() -> str:
    position, sequences = (query(f"restore/{name}").rstrip() for name in ("sequence_position", "sequences"))
    return query("restore/keep_sequences").format(position=position, sequences=sequences)


def _run(cluster: Cluster, node: str, statements: str, former: Mapping[str, Sequence[str]]) -> list[str]:
    """Run SQL in each restored database beside `node`, and return the lines that `restore_sequences.sh` prints."""
    arguments = [statements]
    for database, found in former.items():
        arguments.append(f"x{database.encode().hex()}")
        arguments += (" ".join(found[at : at + _PER_ARGUMENT]) for at in range(0, len(found), _PER_ARGUMENT))
    script = rendering.script("restore_sequences.sh", cluster.project.spec)
    image = cluster.engine.image if isinstance(cluster.engine, Upgradable) else None
    job = Job(name="sequences", script=script, arguments=tuple(arguments), environment={}, image=image)
    with closing(cluster.runtime.run_job(node, job, lambda _: None)) as output:
        return b"".join(output).decode().splitlines()


def _warnings(lines: Sequence[str]) -> list[str]:
    unknown, database = [], ""
    for kind, *words in map(str.split, lines):
        if kind == "database":
            database = bytes.fromhex(words[0]).decode(errors="replace")
        elif kind == "unknown":
            unknown.append(f"{database}.{bytes.fromhex(words[0]).decode(errors='replace')}")
    if not unknown:
        return []
    names = ", ".join(unknown[:_NAMES_SHOWN]) + (f" and {rest} more" if (rest := len(unknown[_NAMES_SHOWN:])) else "")
    return [one_line(f"these sequences were dropped after the target, and go on from their values of then: {names}")]
