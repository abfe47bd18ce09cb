"""The results of `haop restore table`."""

import shlex
from collections.abc import Iterator, Sequence
from itertools import dropwhile

from haop.backup.identifiers import format_table_name, parse_table_name, quoted
from haop.backup.recovery import Recovery
from haop.cli.output import Part, styled
from haop.cli.output.changes import rows_of_columns, table_options
from haop.core.project import Project
from haop.model.config.spec import ClusterSpec
from haop.model.text import counted, one_line, plural
from haop.restore.sql_file import folder_option, psql_command
from haop.restore.tables.manifest import Item
from haop.restore.tables.originals import Original
from haop.restore.tables.restore import RestoredTables
from haop.restore.tables.selection import TableSelection

_NEXT = "Next, "
_NO_KEY = "Without a primary key or a unique index on NOT NULL columns, so an undo is not possible"
_NAMES_SHOWN = 20
_TABLES_LISTED = 3
_KINDS_SHOWN = ("dependent views", "foreign keys", "grants", "policies", "triggers")


def tables_plan(spec: ClusterSpec, selection: TableSelection, recovery: Recovery) -> str:
    """Return the line that a dry run of a table restore prints."""
    what = selection if selection.database == spec.database else f"{selection} of the database {selection.database}"
    return f"copy {what} from {recovery.choice.summary}, with backup {recovery.choice.backup.id}"


def copies(restored: RestoredTables) -> list[str]:
    """Return a line for the copy of each table."""
    return [f"{format_table_name((table.schema, table.name))} has {count} rows" for table, count in restored.tables]


def tables(spec: ClusterSpec, selection: TableSelection, restored: RestoredTables) -> list[str]:
    """Return what was restored, what was left out, and what will remain to clean up."""
    lines = copies(restored)
    if selection.database != spec.database or selection.role:
        lines.append(f"  in the database {selection.database}, owned by {restored.owner}")
    lines += _contents(restored)
    if len({table.owner for table, _ in restored.tables if table.asked}) > 1 and not selection.role:
        lines.append("  to keep their owners, triggers and grants, restore each owner's tables separately")
    return [*map(one_line, (*lines, *_remains(restored)))]


def gaps(restored: RestoredTables) -> list[str]:
    """Return a warning for each requested table that lacks rows."""
    lacking = (table for table, _ in restored.tables if table.asked and table.gaps)
    return [
        f"{format_table_name((table.schema, table.name))} lacks the rows of {_abbreviate(table.gaps)}"
        for table in lacking
    ]


def moved(restored: RestoredTables) -> list[str]:
    """Return the objects that have moved back, the tables with their rows."""
    counts = {table.key: count for table, count in restored.tables}
    subjects = restored.moves.subjects
    lines = [
        each.former_name + (f" with {counted(counts[each.key], 'row')}" if each.key in counts else "")
        for each in subjects[:_NAMES_SHOWN]
    ]
    return [*lines, *([f"{more} further objects"] if (more := len(subjects) - len(lines)) else [])]


def returning(restored: RestoredTables) -> str:
    """Return the objects that a move back brings back."""
    assert restored.move_back
    subjects, steps = restored.moves.subjects, restored.move_back.steps
    names = _former_names(subjects, limit=3)
    if kinds := [kind for kind in _KINDS_SHOWN if any(step.kind == kind and step.name for step in steps)]:
        names += f" with {plural(len(subjects), 'its', 'their')} {', '.join(kinds)}"
    return names


def next_step(
    project: Project, selection: TableSelection, restored: RestoredTables, recovery: Recovery
) -> tuple[list[Part], str | None]:
    """Return the last lines of a restore that moves nothing back, and the one next step with which they end."""
    lines = [*not_moving(restored), *_next(project, selection, restored, recovery)]
    step = [*dropwhile(lambda line: not line.startswith(_NEXT), lines)]
    text = " ".join(each.strip() for each in step).removeprefix(_NEXT)
    return ["", *(styled(each, "bold") if each in step[:2] else each for each in lines)], text or None


def not_moving(restored: RestoredTables) -> Iterator[str]:
    """Yield why some requested objects do not move back."""
    for each in restored.moves.staying:
        if each.renamed_to:
            yield f"{each.former_name} was renamed to {one_line(each.renamed_to)}, so its copy does not move back."
            yield "If it has lost rows or columns as well, bring them back under the new name with haop restore rows."
        elif each.kind != "TABLE":
            yield f"{each.former_name} does not move back with the copy of its table; if it is gone, create it again."
        elif each.managed_as:
            yield f"{each.former_name} was a {each.managed_as}; its copy is a plain table, and cannot replace it."
            yield f"If {each.former_name} is gone, first create it again, as your migrations do."
        else:
            yield f"{each.former_name} does not move back, because its copy lacks rows or needs a table that does."
    if behind := restored.moves.left_behind:
        yield f"These stay in {restored.manifest.schemas[0]}, because their names are taken: {_former_names(behind)}."
        if new := [each.copy for each in restored.originals if not each.is_same]:
            yield f"Created again since the target: {_former_names(new)}. To replace them, drop them and restore again."


def _next(project: Project, selection: TableSelection, restored: RestoredTables, recovery: Recovery) -> list[str]:
    if not (plan := restored.move_back):
        if renames := [statement for each in restored.moves.staying for statement in _renaming_back(each)]:
            return ["Next, if the new name was the mistake, run in haop psql:", f"  {' '.join(renames)}"]
        names = [each.former_name for each in restored.moves.staying if each.kind == "TABLE"]
        return [f"Next, copy the rows that you need into {_abbreviate(names)}."] if names else []
    subjects = _former_names(plan.moves.subjects, limit=3)
    command = f"  {psql_command(project, selection.database, plan, restored.file)}"
    if plan.moves.are_gone:
        return [f"Next, bring back {returning(restored)}:", command]
    originals = restored.originals
    keeping_rows = [
        f"Next, copy the rows that you need into {subjects}, which keeps all later rows.",
        f"Only to give up the later rows and replace {subjects}, run DROP TABLE ... CASCADE, and then:",
        command,
    ]
    if filled := [each.copy for each in originals if not each.is_same and each.has_rows]:
        return [
            f"Created again or brought back since the target, and has rows: {_former_names(filled)}.",
            *keeping_rows,
        ]
    if originals and not restored.is_latest and all(each.is_same for each in originals):
        by_hand = [f"{_NO_KEY}: {_keyless(originals)}.", *keeping_rows]
        return by_hand if _keyless(originals) else _beside_originals(project, selection, restored, recovery)
    step = f"Next, to replace {subjects}, run DROP TABLE ... CASCADE, which loses all later rows, and then:"
    return [*_why_replace(originals), step, command]


def _renaming_back(table: Item) -> Iterator[str]:
    """Yield the statements that give a renamed or moved table its former name."""
    if not table.renamed_to:
        return
    schema, name = parse_table_name(table.renamed_to)
    if name != table.name:
        present = table.renamed_to if table.renamed_to.isprintable() else f"{_identifier(schema)}.{_identifier(name)}"
        yield f"ALTER TABLE {present} RENAME TO {_identifier(table.name)};"
    if schema != table.home:
        yield f"ALTER TABLE {_identifier(schema)}.{_identifier(table.name)} SET SCHEMA {_identifier(table.home)};"


def _identifier(name: str) -> str:
    """Return a name for SQL on one line. It is always quoted, because it may be a keyword."""
    return quoted(name, keywords={name})


def _beside_originals(
    project: Project, selection: TableSelection, restored: RestoredTables, recovery: Recovery
) -> list[str]:
    """Return the next step for tables that still exist."""
    if lacking := [each for each in restored.originals if each.lost_columns]:
        time = (recovery.choice.commit or recovery.choice.backup.ended).astimezone().isoformat()
        haop = shlex.join(["haop", *folder_option(project)])
        options = f"--to-time {time} {table_options((), selection.database, project.spec.database)}".rstrip()
        return [
            "Next, bring back the columns that are gone; if one only has another type, correct that first:",
            *(
                f"  {haop} {rows_of_columns((each.copy.home, each.copy.name), each.lost_columns)} {options}"
                for each in lacking
            ),
        ]
    subjects, count = _former_names(restored.moves.subjects, limit=3), len(restored.moves.subjects)
    return [
        f"{subjects} still {plural(count, 'exists', 'exist')}, so the copy is only for comparison.",
        "Next, undo the commit that changed the rows, which keeps all later work. The list has the command:",
        f"  {_listing_command(project, selection)}",
    ]


def _keyless(originals: Sequence[Original]) -> str:
    return _former_names([each.copy for each in originals if not each.has_key])


def _why_replace(originals: Sequence[Original]) -> Iterator[str]:
    if new := [each.copy for each in originals if not each.is_same]:
        yield f"Created again since the target, so an undo is not possible: {_former_names(new)}."
    elif keyless := _keyless(originals):
        yield f"{_NO_KEY}: {keyless}."
    yield "If the ids of a replaced table were used again, restore the referring tables with it."


def _listing_command(project: Project, selection: TableSelection) -> str:
    tables = selection.tables if len(selection.tables) <= _TABLES_LISTED else ()
    options = table_options(tables, selection.database, project.spec.database)
    return f"{shlex.join(['haop', *folder_option(project)])} backup changes {options}".rstrip()


def _contents(restored: RestoredTables) -> list[str]:
    manifest, left_out = restored.manifest, (restored.move_back or restored).left_out
    others = [each for each in manifest.objects if each.whole and not (each.kind == "TABLE" and each.asked)]
    words = {"ROUTINE": "function"}
    lists = {
        "also restored": [f"{words.get(each.kind, each.kind.lower())} {each.former_name}" for each in others],
        "with inheritance children (copy each table's rows separately, with FROM ONLY)": [
            each.former_name for each in manifest.objects if each.has_children
        ],
        "extensions created": [f"{name} in {schema}" for name, schema in manifest.extensions.items()],
        "unchanged, so today's are used": manifest.reused,
        **{f"not restored: {kind}": names for kind, names in left_out.items()},
    }
    return [f"  {title}: {_abbreviate(names)}" for title, names in lists.items() if names]


def _remains(restored: RestoredTables) -> list[str]:
    moves, schemas = restored.moves, ", ".join(restored.manifest.schemas)
    lines = []
    if moves.renamed:
        lines.append(f"  the move back renames, because the names are taken: {_abbreviate([*moves.renamed.values()])}")
    if moves.stuck:
        lines.append(
            f"  after the move back, keep {schemas}: it has operators whose names are taken: {_abbreviate(moves.stuck)}"
        )
    if (role := restored.owner) in restored.manifest.schemas:
        statements = f"REASSIGN OWNED BY {role} TO <role>; DROP OWNED BY {role}; DROP ROLE {role};"
        lines.append(f"  {role} is a new role without login; to choose the owner:  {statements}")
        lines.append("  choose the owner only after you have moved the tables back")
    if moves.staying or moves.left_behind or not (restored.move_back and moves.are_gone):  # else the move empties it
        lines.append(f"  when you no longer need the copy:  DROP SCHEMA {schemas} CASCADE;")
    return lines


def _former_names(items: Sequence[Item], limit: int = _NAMES_SHOWN) -> str:
    return _abbreviate([each.former_name for each in items], limit)


def _abbreviate(names: Sequence[str], limit: int = _NAMES_SHOWN) -> str:
    return one_line(", ".join(names[:limit])) + (f" and {len(names) - limit} more" if len(names) > limit else "")
