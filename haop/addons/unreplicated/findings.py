"""What a promotion would leave behind, as findings. Pure."""

import re
from collections.abc import Iterator, Sequence

from haop.addons.unreplicated.survey import Own, Survey
from haop.model.config.spec import ClusterSpec, Durability, slot_of
from haop.model.finding import Finding, Severity, not_examined
from haop.model.hint import Hint, sql_for_each, superuser_sql

_MOST_NAMES = 10
_IDENTIFIER = r'(?:\w+|"(?:[^"]|"")+")'
_RELATION = re.compile(rf"(.+?)\.({_IDENTIFIER}\.{_IDENTIFIER})")  # only the name of the database is not quoted


def for_switchover(spec: ClusterSpec, found: Survey) -> Iterator[Finding]:
    """The findings for the plan of a switchover."""
    yield from _of_any_promotion(found)
    for standby in found.standbys:
        yield from _slots(spec, found.primary, standby, list(found.primary.slots))
        yield from _settings(found.primary, standby)


def for_doctor(spec: ClusterSpec, found: Survey) -> Iterator[Finding]:
    """The findings for `haop doctor`, which has checks of its own for ALTER SYSTEM and for inactive slots."""
    yield from _of_any_promotion(found)
    for standby in found.standbys:
        yield from _slots(
            spec, found.primary, standby, [name for name, active in found.primary.slots.items() if active]
        )
    waiting = () if spec.durability is Durability.SYNC else found.objects.get("synchronous subscription", ())
    if names := [*found.objects.get("subscription", ()), *waiting]:
        yield Finding(
            code="subscription-ahead",
            severity=Severity.INFO,
            message=f"a failover that loses WAL loses changes that the publisher does not send again: {_listed(names)}",
            hint='set durability = "sync" in haop.toml, and in its database: '
            + sql_for_each("ALTER SUBSCRIPTION {0} SET (synchronous_commit = on)", names[:_MOST_NAMES]),
        )
    if names := [*found.objects.get("uncounted table", ())]:
        yield Finding(
            code="statistics-missing",
            severity=Severity.INFO,
            message=f"autovacuum does not know what changed before the last promotion in: {_listed(names)}",
            hint=_commands("ANALYZE {}", names),
        )


def unlogged(found: Survey, when: str) -> Iterator[Finding]:
    """The findings about unlogged tables and sequences; `when` says where or when they are reset."""
    objects = found.objects
    if names := objects.get("unlogged table"):
        yield Finding(
            code="unlogged-table",
            severity=Severity.WARNING,
            message=f"unlogged tables are empty {when}: {_listed(names)}",
            hint="if their rows are needed: " + _commands("ALTER TABLE {} SET LOGGED", names),
        )
    if names := objects.get("unlogged sequence"):
        yield Finding(
            code="unlogged-sequence",
            severity=Severity.WARNING,
            message=f"unlogged sequences repeat their values {when}: {_listed(names)}",
            hint=_commands("ALTER SEQUENCE {} SET LOGGED", names),
        )


def _of_any_promotion(found: Survey) -> Iterator[Finding]:
    objects = found.objects
    yield from unlogged(found, "on a new primary")
    for standby in found.standbys:
        yield from _files(found, standby)
    yield from _jobs(found)
    if names := objects.get("session"):
        yield Finding(
            code="session-state",
            severity=Severity.INFO,
            message=f"sessions have {' and '.join(names)}, which a new primary does not have",
            hint="the application must set them up again when it reconnects",
        )
    if "pg_stat_statements" in objects.get("extension", ()):
        yield Finding(
            code="query-statistics",
            severity=Severity.INFO,
            message="a new primary does not have the figures of pg_stat_statements",
            hint="if they are needed, copy the view into a table",
        )
    for database, why in found.unexamined.items():
        yield not_examined(f"what a standby lacks of the database {database}", why)


def _files(found: Survey, standby: Own) -> Iterator[Finding]:
    for path, reader in found.files.items():
        size, other = found.primary.sizes[path], standby.sizes[path]
        if size is not None and other != size:
            state = "is missing" if other is None else "differs"
            yield Finding(
                code="file-not-on-standby",
                severity=Severity.WARNING,
                node=standby.node,
                message=f"{reader} reads {path}, which {state} on {standby.node}",
                hint="give every node the same file; in containers, put it into the image",
            )


def _jobs(found: Survey) -> Iterator[Finding]:
    if names := found.objects.get("job with login"):
        yield Finding(
            code="cron-connection",
            severity=Severity.WARNING,
            message=f"jobs of pg_cron need a password file on each node, and connect to a fixed port: {_listed(names)}",
            hint=Hint(
                "set cron.use_background_workers = true under [postgres.parameters] in haop.toml, then haop up", "up"
            ),
        )
    if names := found.objects.get("remote job"):
        yield Finding(
            code="cron-connection",
            severity=Severity.WARNING,
            message=f"jobs of pg_cron name another host, but run on the primary: {_listed(names)}",
            hint=Hint(
                "if they are for another server, set cron.use_background_workers = false in haop.toml, then haop up",
                "up",
            ),
        )


def _slots(spec: ClusterSpec, primary: Own, standby: Own, slots: Sequence[str]) -> Iterator[Finding]:
    managed = {node.slot for node in spec.nodes} | {slot_of(name) for name in spec.hosts.followers}
    managed |= {*spec.sidecar_slots}
    if names := [name for name in slots if name not in managed and name not in standby.slots]:
        yield Finding(
            code="slot-not-on-standby",
            severity=Severity.WARNING,
            node=standby.node,
            message=f"{standby.node} does not have these physical slots of {primary.node}: {_listed(names)}",
            hint="after a promotion, create them on the new primary, and point their readers at it",
        )


def _settings(primary: Own, standby: Own) -> Iterator[Finding]:
    if names := sorted({name for name, _ in primary.settings.items() ^ standby.settings.items()}):
        yield Finding(
            code="settings-overridden",
            severity=Severity.WARNING,
            node=standby.node,
            message=f"ALTER SYSTEM is not replicated; {primary.node} and {standby.node} differ in: {_listed(names)}",
            hint=Hint("set them under [postgres.parameters] in haop.toml; ALTER SYSTEM RESET them; then haop up", "up"),
        )


def _commands(statement: str, relations: Sequence[str]) -> str:
    """The commands that run the statement for each of the listed relations, in its database.

    >>> print(_commands("ANALYZE {}", ["my.shop.public.a", 'my.shop.public."B.c"']))
    haop psql --superuser -d my.shop -c "ANALYZE public.a" -c 'ANALYZE public."B.c"'
    """
    statements: dict[str, list[str]] = {}
    for found in filter(None, map(_RELATION.fullmatch, relations[:_MOST_NAMES])):
        statements.setdefault(found[1], []).append(statement.format(found[2]))
    return "; ".join(superuser_sql(*each, database=name) for name, each in statements.items())


def _listed(names: Sequence[str]) -> str:
    """The first names, and the number of the others.

    >>> _listed("abcdefghijkl")
    'a, b, c, d, e, f, g, h, i, j and 2 more'
    """
    more = len(names) - _MOST_NAMES
    return ", ".join(names[:_MOST_NAMES]) + (f" and {more} more" if more > 0 else "")
