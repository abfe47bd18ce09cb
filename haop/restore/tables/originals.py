"""Compares restored tables with the live tables of their former names, which decides the operator's next step."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

from haop.clients.postgres.connection import BoundedConnection, query
from haop.restore.tables.manifest import Item, Manifest


class Original(NamedTuple):
    """The live table that has the former name of a restored one."""

    copy: Item
    is_same: bool  # False: it was created since the target
    has_key: bool  # a primary key, or a unique index on NOT NULL columns
    lost_columns: Sequence[str]  # the copy has them; here they are gone, or have another type
    has_rows: bool  # or has had some since its last VACUUM


def find(link: BoundedConnection, objects: Iterable[Item]) -> Iterator[Original]:
    """Yield the live table for each requested table whose name is taken."""
    for each in objects:
        if each.kind == "TABLE" and each.whole and each.asked:
            values = {"oid": each.key % 2**32, "home": each.home, "schema": each.schema, "name": each.name}
            yield from (Original(each, *row) for row in link.execute(query("restore/tables/originals"), values))


def with_renames(link: BoundedConnection, manifest: Manifest) -> Manifest:
    """Return the manifest with the present name of each requested table that was only renamed or moved."""
    tables = [each for each in manifest.objects if each.kind == "TABLE" and each.whole and each.asked]
    values = {
        "oids": [each.key % 2**32 for each in tables],
        "schemas": [each.home for each in tables],
        "names": [each.name for each in tables],
    }
    by_oid: dict[int, str] = dict(link.execute(query("restore/tables/renamed"), values).fetchall())
    names = {each.key: by_oid.get(each.key % 2**32) for each in tables}
    return replace(manifest, objects=[replace(each, renamed_to=names.get(each.key)) for each in manifest.objects])
