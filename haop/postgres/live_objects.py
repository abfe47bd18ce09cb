"""What the live database has, for a restore of tables: which objects can be reused, and which names are taken."""

import json
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from haop.postgres.connection import BoundedConnection
from haop.postgres.manifest import Argument
from haop.postgres.queries import query

# Linux allows 128 KiB for an argument, and 2 MiB for all. An object beyond the limit counts as gone, and comes along.
_FINGERPRINTS_AT_MOST = 30_000
_FINGERPRINTS_AN_ARGUMENT = 2_000
_FINGERPRINTS = """
    SELECT concat(
        name, ',', CASE WHEN has_schema_privilege(%(user)s::name, namespace, 'USAGE') THEN definition END,
        ',', file, ',', position
    ) FROM ({}) AS fingerprints ORDER BY classid = 'pg_class'::regclass, objid LIMIT %(most)s"""
_EXTENSIONS = "SELECT extname, nspname FROM pg_extension JOIN pg_namespace ON pg_namespace.oid = extnamespace"


@dataclass(frozen=True, slots=True)
class Names:
    """The names of a database that a restored object may meet."""

    schemas: Collection[str]
    taken: Collection[tuple[str, str, str, tuple[Argument, ...]]]  # kind, schema, name, arguments
    keywords: Collection[str]  # that need quotes

    def has(self, kind: str, schema: str, name: str, arguments: tuple[Argument, ...] = ()) -> bool:
        """Whether an object of that kind cannot have this name. Relations and types share their names."""
        shared = kind in {"VIEW", "MATERIALIZED VIEW", "SEQUENCE", "INDEX", "TYPE"}
        return ("TABLE" if shared else kind, schema, name, arguments) in self.taken


def has_database(link: BoundedConnection, name: str) -> bool:
    """Whether the cluster has it."""
    return bool(link.execute("SELECT 1 FROM pg_database WHERE datname::text = %s", [name]).fetchone())


def request(link: BoundedConnection, asked: Sequence[tuple[str, str | None]], user: str) -> list[str]:
    """The arguments WISH, SQL and FINGERPRINT of `table` in the backup script.

    Args:
        link: of the superuser, to the database that gets the tables.
        asked: schemas and tables; None stands for the whole schema.
        user: an object in a schema that this role cannot use is not reused.
    """
    definitions = query("restore/definitions")
    found = link.execute(_FINGERPRINTS.format(definitions), {"user": user, "most": _FINGERPRINTS_AT_MOST})
    prints, step = [row[0] for row in found], _FINGERPRINTS_AN_ARGUMENT
    wish = {"asked": asked, "extensions": dict(link.execute(_EXTENSIONS).fetchall())}
    first, *rest = (
        query(f"restore/{name}") for name in ("1_wanted", "2_needed", "3_left_out", "4_moved", "5_manifest")
    )
    script = "\n".join([first, f"CREATE TEMP TABLE fingerprints AS\n{definitions};", *rest])
    return [json.dumps(wish), script, *(" ".join(prints[at : at + step]) for at in range(0, len(prints), step))]


def names(link: BoundedConnection, schemas: Collection[str]) -> Names:
    """All schemas, and what is in these."""
    found = link.execute(query("restore/names"), {"schemas": list(schemas)})
    return Names(
        {name for (name,) in link.execute("SELECT nspname FROM pg_namespace")},
        {(kind, schema, name, tuple(map(Argument._make, types))) for kind, schema, name, types in found},
        {word for (word,) in link.execute("SELECT word FROM pg_get_keywords() WHERE catcode <> 'U'")},
    )
