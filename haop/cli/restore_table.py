"""restore --table and --schema: their options, and what they print."""

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

if TYPE_CHECKING:
    from haop.backup.choice import Target
    from haop.backup.tables import Restored, Wish
    from haop.cluster import Cluster

_PART = re.compile(r'"((?:[^"]|"")+)"|([^".\s]+)')
_NAMES_SHOWN = 20
TablesOption = Annotated[
    list[str] | None,
    typer.Option("--table", metavar="SCHEMA.TABLE", help="Only this table, into a new schema; may be repeated."),
]
SchemasOption = Annotated[
    list[str] | None,
    typer.Option("--schema", metavar="SCHEMA", help="Only this schema, into a new one; may be repeated."),
]
DatabaseOption = Annotated[
    str | None,
    typer.Option("--database", metavar="NAME", help="Of --table and --schema; by default the application's."),
]


def parse_wish(tables: Sequence[str], schemas: Sequence[str], database: str | None, usual: str) -> "Wish":
    """What these options ask for; `usual` is the application's database.

    Raises:
        Refused: nothing is named, or a name cannot be read or is PostgreSQL's own.
    """
    from haop.backup.tables import Wish
    from haop.errors import Refused

    if not tables and not schemas:
        raise Refused("--database needs --table or --schema", hint="for all of a database, name each of its schemas")
    for text in (*tables, *schemas, usual if database is None else database):
        if not text or re.search("[\0\ud800-\udfff]", text):
            raise Refused(f"{text!r} is no name", hint="a name is not empty, and is valid UTF-8")
    wish = Wish(
        [*dict.fromkeys(map(table_name, tables))], [*dict.fromkeys(map(schema_name, schemas))], database or usual
    )
    for schema in (*(schema for schema, _ in wish.tables), *wish.schemas):
        if schema.startswith("pg_") or schema == "information_schema":
            raise Refused(f"{schema} is a system schema", hint="it is restored only with the whole cluster")
    return wish


def restore_tables(cluster: "Cluster", target: "Target", wish: "Wish", *, accept_loss: bool, dry_run: bool) -> None:
    """Restore them, and say what came, what did not, and what to do next."""
    from haop.backup import tables
    from haop.backup.recovery import Recovery
    from haop.cli.console import OUT, warn
    from haop.cli.steps import Steps
    from haop.cli.targets import print_result

    tables.destination(cluster, wish)
    recovery = Recovery.of_running(cluster, target, Steps(), accept_loss=accept_loss)
    shown = recovery.remarks
    for remark in shown:
        warn(remark, None)
    elsewhere = wish.database != cluster.project.spec.database
    if dry_run:
        choice = recovery.choice
        what = f"{wish} of the database {wish.database}" if elsewhere else wish
        OUT.print(f"plan: copy {what} from {choice.summary}, with backup {choice.backup.id}", soft_wrap=True)
        return
    made = tables.execute(cluster, recovery, wish, Steps())
    where = [f"  in the database {wish.database}, owned by {made.owner}"] if elsewhere else []
    rows = [f"{table.schema}.{table.name} has {count} rows" for table, count in made.tables]
    for line in (*rows, *where, *_contents(made), *_next_steps(made)):
        OUT.print(line, soft_wrap=True, emoji=False)
    print_result(recovery, shown=shown)


def table_name(text: str) -> tuple[str, str]:
    """Schema and name of a table; both may be quoted as in SQL.

    >>> table_name("orders"), table_name('app."What is.it"')
    (('public', 'orders'), ('app', 'What is.it'))

    Raises:
        Refused: it is no name.
    """
    from haop.errors import Refused

    if not 1 <= len(parts := _parts(text)) <= 2:
        raise Refused(f"{text!r} is no name of a table", hint='as in SQL: orders, app.orders, app."Orders"')
    return ("public", parts[0]) if len(parts) == 1 else (parts[0], parts[1])


def schema_name(text: str) -> str:
    """The name of a schema, which may be quoted as in SQL.

    Raises:
        Refused: it is no name.
    """
    from haop.errors import Refused

    if len(parts := _parts(text)) != 1:
        raise Refused(f"{text!r} is no name of a schema", hint='as in SQL: app, "My App"')
    return parts[0]


def _parts(text: str) -> list[str]:
    """The names between the dots; none if the text is anything else."""
    parts = [quoted.replace('""', '"') or plain for quoted, plain in _PART.findall(text)]
    return parts if _PART.sub("x", text) == ".".join("x" * len(parts)) else []


def _contents(made: "Restored") -> list[str]:
    manifest = made.manifest
    others = [each for each in manifest.objects if each.whole and not (each.kind == "TABLE" and each.asked)]
    words = {"ROUTINE": "function"}
    lists = {
        "also restored": [f"{words.get(each.kind, each.kind.lower())} {each.home}.{each.name}" for each in others],
        "extensions created": [f"{name} in {schema}" for name, schema in manifest.extensions.items()],
        "unchanged, so today's are used": manifest.reused,
        **{f"not restored: {kind}": names for kind, names in made.left_out.items()},
    }
    return [f"  {title}: {_listed(names)}" for title, names in lists.items() if names]


def _next_steps(made: "Restored") -> list[str]:
    way, schemas = made.way_back, ", ".join(made.manifest.schemas)
    lines = []
    if way.statements:
        subjects = _listed([f"{each.home}.{each.name}" for each in way.subjects], most=3)
        words = "is gone, move it" if len(way.subjects) == 1 else "are gone, move them"
        lines.append(f"  if {subjects} {words} back:   {' '.join(way.statements)}")
    if way.renamed:
        lines.append(f"  that line renames, because the names are taken: {_listed(way.renamed)}")
    if way.stuck:
        lines.append(f"  after that move, keep {schemas}: it has operators whose names are taken: {_listed(way.stuck)}")
    if (role := made.owner) in made.manifest.schemas:
        statements = f"REASSIGN OWNED BY {role} TO <role>; DROP OWNED BY {role}; DROP ROLE {role};"
        lines.append(f"  {role} is a new role without login; to choose the owner:  {statements}")
    return [*lines, f"  when you have what you need:  DROP SCHEMA {schemas} CASCADE;"]


def _listed(names: Sequence[str], most: int = _NAMES_SHOWN) -> str:
    return ", ".join(names[:most]) + (f" and {len(names) - most} more" if len(names) > most else "")
