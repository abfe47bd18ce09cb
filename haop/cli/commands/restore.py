"""restore, copy: the cluster, a table or a new project from the backups."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.commands import restore_options
from haop.cli.commands.restore_options import (
    AcceptLossOption,
    LineOption,
    LsnOption,
    NameOption,
    TimeOption,
    parse_target,
    print_result,
)
from haop.cli.options import DryRunOption, JsonOption, YesOption, confirm_name, folder, open_cluster

if TYPE_CHECKING:
    from haop.backup.choice import Target
    from haop.backup.tables import RestoredTables, TableSelection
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
    typer.Option(
        "--database", "-d", metavar="NAME", help="Database of --table and --schema; default: the application's."
    ),
]
UsernameOption = Annotated[
    str | None,
    typer.Option(
        "--username", "-U", metavar="ROLE", help="Role of haop.toml that gets these tables; default: the owner."
    ),
]


_OFFSITE = "Read the offsite store; default: the repository, if it is on this machine."


def register(app: typer.Typer) -> None:
    from haop.cli.commands.backup import restore_point

    app.command()(restore)
    app.command()(copy)
    app.command("restore-point")(restore_point)


def restore(
    ctx: typer.Context,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    latest: Annotated[bool, typer.Option("--latest", help="To the last transaction that is archived.")] = False,
    table: TablesOption = None,
    schema: SchemasOption = None,
    database: DatabaseOption = None,
    username: UsernameOption = None,
    accept_loss: AcceptLossOption = False,
    dry_run: DryRunOption = False,
    yes: YesOption = False,
) -> None:
    """Restore a table, or the whole cluster, as it was at a moment.

    With --table or --schema, current data do not change: the tables appear in a new schema to copy from.
    Otherwise the whole cluster goes back, and what was written since then is gone from the database. The old data of
    the primary are kept beside the new ones until you delete them; the applications connect as before.

    The backup and the WAL are verified first. If the target cannot be reached, haop says what is missing and changes
    nothing.

    \b
    Exit codes: 0 done, 1 failed, 2 refused (the moment cannot be restored; not confirmed), 3 done, but the status has
    warnings, 4 no primary.

    \b
    Examples:
      haop restore --table public.orders --to-time "2026-01-31 12:00"
      haop restore --table pages --database wiki --latest
      haop restore --to-name before-migration-42 --dry-run
      haop restore --latest
    """
    target = parse_target(to_time, to_name, to_lsn, latest=latest)
    partial = bool(table or schema) or database is not None or username is not None
    cluster = open_cluster(ctx, changing=None if dry_run or partial else "restore", guarded=True)
    if partial:
        default, _ = cluster.project.spec.database_and_role(None, username)
        selection = _parse_selection(table or [], schema or [], database, default, username)
        _restore_tables(cluster, target, selection, accept_loss=accept_loss, dry_run=dry_run)
    else:
        _restore_cluster(cluster, target, accept_loss=accept_loss, dry_run=dry_run, yes=yes)


def copy(
    ctx: typer.Context,
    directory: Annotated[Path, typer.Argument(metavar="FOLDER", help="Folder of the new project; empty or missing.")],
    name: Annotated[
        str | None, typer.Option("--name", help="Name of the new cluster; default: the folder's name.")
    ] = None,
    first_port: Annotated[
        int | None, typer.Option("--first-port", min=1, max=65535, help="Port of the first node; default: a free one.")
    ] = None,
    to_time: TimeOption = None,
    to_name: NameOption = None,
    to_lsn: LsnOption = None,
    offsite: Annotated[bool, typer.Option("--offsite", help=_OFFSITE)] = False,
    line: LineOption = None,
    postgres: Annotated[
        int | None, typer.Option(help="Major version, for backups from before an upgrade; default: this cluster's.")
    ] = None,
    image: Annotated[str | None, typer.Option(help="Image of that version; default: the official one.")] = None,
    pg_bindir: Annotated[
        Path | None, typer.Option(help="Folder of that version's programs; default: detected.")
    ] = None,
    accept_loss: AcceptLossOption = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Start a copy from the backups, for staging or to rehearse a disaster.

    The copy is a new project on this machine, with its own name, ports and passwords, and the data of the latest state
    or of a target. It has no backups, no offsite store and no notifications. This cluster need not run.

    \b
    Exit codes: 0 done, 1 failed, 2 refused, 3 done, but the status of the copy has warnings.

    \b
    Examples:
      haop copy ../staging
      haop copy ../rehearsal --offsite --to-time "2026-01-31 12:00"
      haop copy ../postgres15 --line 7461234567890123456 --postgres 15
    """
    from haop.backup import copy as operation
    from haop.cli.commands.cluster import show_started
    from haop.cli.output.console import ERR, Steps
    from haop.operations.init import InitOptions
    from haop.operations.up import up
    from haop.project import differences, guard_hold, locks

    request = restore_options.request(to_time, to_name, to_lsn, line, accept_loss=accept_loss, yes=yes)
    bindir = str(pg_bindir.resolve()) if pg_bindir else None
    options = operation.Options(InitOptions(name=name, first_port=first_port, postgres=postgres, bindir=bindir), image)
    where = folder(ctx) / directory
    source = open_cluster(ctx)
    cluster, recovery = operation.create(source, where, options, request, Steps(), offsite=offsite)
    ERR.print(f"the copy differs from {source.project.root}:", soft_wrap=True)
    for difference in differences.between(source.project, cluster.project, {}):
        ERR.print(f"  {difference}", soft_wrap=True, markup=False)
    with locks.held(cluster.project, "copy"), guard_hold.hold(cluster.project, "copy"):
        assessment = up(cluster, Steps(), lambda _: True)
    restore_options.print_result(recovery, as_json=as_json)
    if not as_json:
        from haop.cli.output.console import OUT

        OUT.print(
            f"the copy is in {cluster.project.root}; to delete its data, there: haop down --volumes", soft_wrap=True
        )
    show_started(cluster, assessment, as_json=as_json)


def _restore_cluster(cluster: "Cluster", target: "Target", *, accept_loss: bool, dry_run: bool, yes: bool) -> None:
    from haop.backup import restore as operation
    from haop.cli.commands.cluster import consent, show_started
    from haop.cli.output.console import ERR, OUT, Steps, warn

    plan = operation.plan(cluster, target, Steps(), accept_loss=accept_loss)
    shown = plan.recovery.remarks
    for remark in shown:
        warn(remark, None)
    if dry_run:
        OUT.print(f"plan: {plan}", soft_wrap=True)
        return
    if not yes:
        ERR.print(f"{str(plan)[0].upper()}{str(plan)[1:]}.", soft_wrap=True)
        confirm_name("This replaces the data of the whole cluster.", cluster.project.spec.name)
    restoring = operation.ClusterRestore(cluster, plan)
    try:
        assessment = restoring.run(Steps(), consent(yes=yes))
    except KeyboardInterrupt:
        ERR.print(f"\n{restoring.interrupted}", style="yellow", soft_wrap=True)
        raise
    print_result(plan.recovery, shown=shown)
    if old := restoring.old_data:
        OUT.print(old, soft_wrap=True)
    show_started(cluster, assessment, as_json=False)  # its exit code is that of the status


def _parse_selection(
    tables: Sequence[str], schemas: Sequence[str], database: str | None, default: str, role: str | None
) -> "TableSelection":
    """The tables and schemas that these options select; `default` is the database without --database.

    Raises:
        Refused: nothing is named, a name is invalid, or a schema is a system schema.
    """
    from haop.backup.tables import TableSelection
    from haop.errors import Refused

    if not tables and not schemas:
        option = "--username" if database is None else "--database"
        raise Refused(f"{option} needs --table or --schema", hint="for all of a database, name each of its schemas")
    for text in (*tables, *schemas, default if database is None else database):
        if not text or re.search("[\0\ud800-\udfff]", text):
            raise Refused(f"{text!r} is no name", hint="a name is not empty, and is valid UTF-8")
    selection = TableSelection(
        [*dict.fromkeys(map(_parse_table_name, tables))],
        [*dict.fromkeys(map(_parse_schema_name, schemas))],
        database or default,
        role,
    )
    for schema in (*(schema for schema, _ in selection.tables), *selection.schemas):
        if schema.startswith("pg_") or schema == "information_schema":
            raise Refused(f"{schema} is a system schema", hint="it is restored only with the whole cluster")
    return selection


def _restore_tables(
    cluster: "Cluster", target: "Target", selection: "TableSelection", *, accept_loss: bool, dry_run: bool
) -> None:
    """Restore the selection; print what was restored, what was left out, and the next steps."""
    from haop.backup import tables
    from haop.backup.recovery import Recovery
    from haop.cli.output.console import OUT, Steps, warn

    tables.destination(cluster, selection)
    recovery = Recovery.of_running(cluster, target, Steps(), accept_loss=accept_loss)
    shown = recovery.remarks
    for remark in shown:
        warn(remark, None)
    is_other_database = selection.database != cluster.project.spec.database
    if dry_run:
        choice = recovery.choice
        what = f"{selection} of the database {selection.database}" if is_other_database else selection
        OUT.print(f"plan: copy {what} from {choice.summary}, with backup {choice.backup.id}", soft_wrap=True)
        return
    restored = tables.execute(cluster, recovery, selection, Steps())
    where = (
        [f"  in the database {selection.database}, owned by {restored.owner}"]
        if is_other_database or selection.role
        else []
    )
    rows = [f"{table.schema}.{table.name} has {count} rows" for table, count in restored.tables]
    for line in (*rows, *where, *_contents(restored), *_next_steps(restored)):
        OUT.print(line, soft_wrap=True, emoji=False)
    print_result(recovery, shown=shown)


def _parse_table_name(text: str) -> tuple[str, str]:
    """Schema and name of a table; both may be quoted as in SQL.

    >>> _parse_table_name("orders"), _parse_table_name('app."What is.it"')
    (('public', 'orders'), ('app', 'What is.it'))

    Raises:
        Refused: the text is not a valid name.
    """
    from haop.errors import Refused

    if not 1 <= len(parts := _split_identifier(text)) <= 2:
        raise Refused(f"{text!r} is no name of a table", hint='as in SQL: orders, app.orders, app."Orders"')
    return ("public", parts[0]) if len(parts) == 1 else (parts[0], parts[1])


def _parse_schema_name(text: str) -> str:
    """The name of a schema, which may be quoted as in SQL.

    Raises:
        Refused: the text is not a valid name.
    """
    from haop.errors import Refused

    if len(parts := _split_identifier(text)) != 1:
        raise Refused(f"{text!r} is no name of a schema", hint='as in SQL: app, "My App"')
    return parts[0]


def _split_identifier(text: str) -> list[str]:
    """The names between the dots; none if the text is anything else."""
    parts = [quoted.replace('""', '"') or plain for quoted, plain in _PART.findall(text)]
    return parts if _PART.sub("x", text) == ".".join("x" * len(parts)) else []


def _contents(restored: "RestoredTables") -> list[str]:
    manifest = restored.manifest
    others = [each for each in manifest.objects if each.whole and not (each.kind == "TABLE" and each.asked)]
    words = {"ROUTINE": "function"}
    lists = {
        "also restored": [f"{words.get(each.kind, each.kind.lower())} {each.home}.{each.name}" for each in others],
        "extensions created": [f"{name} in {schema}" for name, schema in manifest.extensions.items()],
        "unchanged, so today's are used": manifest.reused,
        **{f"not restored: {kind}": names for kind, names in restored.left_out.items()},
    }
    return [f"  {title}: {_abbreviate(names)}" for title, names in lists.items() if names]


def _next_steps(restored: "RestoredTables") -> list[str]:
    move_back, schemas = restored.move_back, ", ".join(restored.manifest.schemas)
    lines = []
    if move_back.statements:
        subjects = _abbreviate([f"{each.home}.{each.name}" for each in move_back.subjects], limit=3)
        words = "is gone, move it" if len(move_back.subjects) == 1 else "are gone, move them"
        lines.append(f"  if {subjects} {words} back:   {' '.join(move_back.statements)}")
    if move_back.renamed:
        lines.append(f"  that line renames, because the names are taken: {_abbreviate(move_back.renamed)}")
    if move_back.stuck:
        lines.append(
            f"  after that move, keep {schemas}: it has operators whose names are taken: {_abbreviate(move_back.stuck)}"
        )
    if (role := restored.owner) in restored.manifest.schemas:
        statements = f"REASSIGN OWNED BY {role} TO <role>; DROP OWNED BY {role}; DROP ROLE {role};"
        lines.append(f"  {role} is a new role without login; to choose the owner:  {statements}")
    return [*lines, f"  when you have what you need:  DROP SCHEMA {schemas} CASCADE;"]


def _abbreviate(names: Sequence[str], limit: int = _NAMES_SHOWN) -> str:
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")
