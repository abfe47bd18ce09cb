"""The hint for tables that are damaged or differ. No step of it overwrites the only good copy of a table. Pure.

The hint is one for the whole cluster: a node with one damaged table may have the only good copy of another.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from shlex import quote

from haop.diagnostics.check.results import Contents, NotRead, Reading, Unreadable
from haop.model.hint import Hint, superuser_sql

_EXPLAIN = "haop explain rows"


def hint(primary: str, readings: Sequence[Reading], *, has_backups: bool) -> str | None:
    """The next steps; None if no table is damaged or differs."""
    damaged = [each for each in readings if each.nodes(Unreadable)]
    if lost := next((each for each in damaged if not each.nodes(Contents)), None):
        return _without_good_copy(lost, has_backups=has_backups)
    if differing := [each for each in readings if len({each.answers[node] for node in each.nodes(Contents)}) > 1]:
        return _undecided(differing[0])
    if not damaged:
        return None
    if unknown := next((each for each in damaged if primary in each.nodes(NotRead)), None):
        return f"rebuild no node yet: {unknown.title} was not read on {primary}; try again: haop check"
    # Only a test that passes ends the finding backup-untested, and releases the WAL that is held for it.
    backup = ["haop backup --full", Hint("haop drill restore", "drill")] if has_backups else []
    steps = [*_steps(primary, damaged), "haop check --contents", *backup]
    nodes = " and ".join(sorted({node for each in damaged for node in each.nodes(Unreadable)}))
    text = f"the files of {nodes} are damaged, and another node can read each table; run in this order: "
    return Hint(text + "; ".join(steps), includes=steps)


def save_command(reading: Reading, node: str) -> str:
    """The shell command that writes one node's rows of a table into a file."""
    table = reading.table
    source = f"(TABLE {table.quoted})" if table.materialized else table.quoted
    return f"{superuser_sql(f'COPY {source} TO STDOUT', node=node, database=reading.database)} > {node}-{table.oid}.tsv"


def _steps(primary: str, damaged: Sequence[Reading]) -> Iterator[str]:
    """Move the primary until it can read every table, then clone the damaged nodes from it."""
    while unreadable := [each for each in damaged if primary not in each.nodes(Contents)]:
        successor = max(
            unreadable[0].nodes(Contents), key=lambda node: sum(node in each.nodes(Contents) for each in damaged)
        )
        # A rewrite goes through the WAL, so it gives every standby new files of the table.
        rewritten = [each for each in damaged if each not in unreadable and successor not in each.nodes(Contents)]
        yield from _rewrites(rewritten)
        yield Hint(f"haop switchover {successor}", "switchover")
        primary, damaged = successor, [each for each in damaged if each not in rewritten]
    for node in sorted({node for each in damaged for node in each.nodes(Unreadable)}):
        yield Hint(f"haop rebuild {node}", "rebuild")


def _rewrites(readings: Sequence[Reading]) -> Iterator[str]:
    tables = defaultdict(list)
    for each in readings:
        tables[each.database].append(each.table.quoted)
    for database, names in tables.items():
        yield superuser_sql(f"VACUUM FULL {', '.join(names)}", database=database)


def _without_good_copy(reading: Reading, *, has_backups: bool) -> str:
    if unread := " or ".join(reading.nodes(NotRead)):
        return (
            f"rebuild no node: {unread} may have the only good copy of {reading.title}; once that node answers, repeat "
            f"haop check; if it cannot return: {_EXPLAIN}"
        )
    problem, table = f"no node can read {reading.title}", reading.table
    if table.materialized:
        refresh = superuser_sql(f"REFRESH MATERIALIZED VIEW {table.quoted}", database=reading.database)
        return f"{problem}; compute it again: {refresh}; haop check"
    if not has_backups:
        return f"{problem}, and there are no backups; to save its other rows: {_EXPLAIN}"
    restore = Hint(f"haop restore table {quote(table.quoted)} --database {quote(reading.database)} --latest", "restore")
    return Hint(
        f"{problem}; get it from the backups: {restore}; if they are damaged, too: {_EXPLAIN}; "
        "after the repair: haop backup --full; haop drill restore",
        "drill",
        includes=[restore],
    )


def _undecided(reading: Reading) -> str:
    """Return the hint for a table that differs: save and compare each node's rows before any rebuild.

    More rows prove nothing: a lost write can also bring deleted rows back.
    """
    saves = "; ".join(save_command(reading, node) for node in reading.nodes(Contents))
    return (
        f"rebuild no node yet: the primary can be the wrong one; save and compare each node's rows of {reading.title}: "
        f"{saves}; then keep the right node: {_EXPLAIN}"
    )
