"""Indexes and columns that store what one version of PostgreSQL computes, and another one computes differently.

`haop/model/versions.py` lists the changes. An upgrade finds what depends on them; `haop doctor` tries samples of rows.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from haop.clients.postgres.connection import BoundedConnection, query
from haop.core.cluster import Cluster, sessions
from haop.errors import ConnectionFailed
from haop.model.finding import Gap
from haop.model.versions import TEXT_SEARCH, VERSIONS, Change
from haop.upgrade import databases

_DATABASE = """SELECT oid, datlocprovider = 'c', pg_encoding_to_char(encoding) = 'UTF8',
    EXISTS (SELECT FROM pg_ts_config_map JOIN pg_ts_dict AS dictionary ON dictionary.oid = mapdict
        JOIN pg_ts_template AS template ON template.oid = dicttemplate WHERE tmplname = 'unaccent')
    FROM pg_database WHERE datname = current_database()"""
_HAS_CHARACTERS = """SELECT FROM (SELECT ROW(whole.*)::text AS line FROM {} AS whole OFFSET 0) AS lines
    WHERE octet_length(line) <> length(line) AND (NOT unicode_assigned(line) OR line COLLATE "C" ~ '[{}]') LIMIT 1"""
_FIRST_CHANGE = min(major for major, each in VERSIONS.items() if each.changes)
_BY_INDEX = "SET enable_seqscan = off; SET enable_tidscan = off; SET jit = off; SET statement_timeout = '5s'"


@dataclass(frozen=True, slots=True)
class Dependent:
    """An index, a column, a materialised view or a partition key that a change concerns."""

    database: str
    database_oid: int
    kind: str
    oid: int
    name: str
    why: str
    table: str
    attribute: int  # the number of a column; else 0

    def __str__(self) -> str:
        return f"the {self.kind} {self.name} of the database {self.database}"

    @property
    def is_refreshable(self) -> bool:
        """Whether PostgreSQL knows how its values are computed, so that an upgrade can compute them again."""
        return self.kind in {"index", "generated column", "materialised view"}

    @property
    def remedy(self) -> str:
        """The advice for bringing an object up to date that is not refreshable."""
        if self.kind == "column":
            return "compute it again, as your application or its trigger does"
        return "check that its rows are in the right partitions"


def dependents(cluster: Cluster, version: int, *, has_other_ctype: bool = False) -> list[Dependent]:
    """Return the indexes and other objects whose stored values an upgrade to this version would leave stale."""
    old = cluster.project.spec.postgres
    changes = [change for major, each in VERSIONS.items() if old < major <= version for change in each.changes]
    changes += [TEXT_SEARCH] if has_other_ctype else []
    found: dict[tuple[str, str, str], Dependent] = {}
    if changes:
        for database, link in sessions.each_database(cluster):
            for each in _in_database(database, link, changes, knows_unicode=VERSIONS[old].builtin_locale):
                found.setdefault((database, each.kind, each.name), each)
    return [*found.values()]


def _in_database(
    database: str, link: BoundedConnection, changes: Sequence[Change], *, knows_unicode: bool
) -> Iterator[Dependent]:
    database_oid, is_libc, is_utf8, has_unaccent = link.execute(_DATABASE).fetchall()[0]
    for change in changes:
        if (change.spares_libc and is_libc) or (change.characters and not (is_utf8 and knows_unicode)):
            continue
        searches = TEXT_SEARCH.functions if change.uses_dictionary and has_unaccent else ()
        parameters = {"functions": [*change.functions, *searches], "classes": [*change.classes]}
        for kind, oid, name, table, attribute in link.execute(query("upgrade/dependents"), parameters).fetchall():
            if not change.characters or databases.run(link, _HAS_CHARACTERS.format(table, change.characters)):
                yield Dependent(database, database_oid, kind, oid, name, change.what, table, attribute)


def computed_again(cluster: Cluster) -> list[str]:
    """Return the objects, other than indexes, whose values the restore of a dump computes again."""
    return [
        f"{title} of the database {database}"
        for database, link in sessions.each_database(cluster)
        for (title,) in link.execute(query("upgrade/computed"))
    ]


def stale(cluster: Cluster) -> dict[str, str | Gap]:
    """Return the text search indexes and columns that miss a sampled row, each with its remedy, or with a `Gap`.

    The samples run the functions of the tables' owners, so they run as the role that can only read.
    """
    found: dict[str, str | Gap] = {}
    if cluster.project.spec.postgres < _FIRST_CHANGE:
        return found
    for database, link in sessions.each_database(cluster):
        for title, remedy, statement in link.execute(query("upgrade/searches")).fetchall():
            name, login = f"{title} of the database {database}", replace(cluster.accounts.reader, database=database)
            if isinstance(found.get(name), str):
                continue
            try:
                with sessions.with_login(cluster, login) as reader:
                    reader.execute(_BY_INDEX)
                    if databases.run(reader, statement) == [(True,)]:
                        found[name] = remedy
            except ConnectionFailed as error:  # it takes too long, or the role cannot read the table
                found[name] = Gap(f"{name}: {error.message}; if pg_upgrade has kept it: {remedy}")
    return found
