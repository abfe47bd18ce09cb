"""The text of the SQL file that moves restored tables back; `sql/move_back.sql` is its frame. Pure."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from haop.clients.postgres.connection import query
from haop.model.settings import session_settings
from haop.model.text import escape_controls
from haop.restore.tables.load import checksum_query
from haop.restore.tables.manifest import RELATIONS, Item, Step
from haop.restore.tables.move_back import MoveBack
from haop.restore.tables.spelling import keep_varchar_lists

_SETTINGS = {
    "lock_timeout": "500ms",  # less than deadlock_timeout, so that the application wins a deadlock
    "check_function_bodies": "off",
    "client_min_messages": "notice",
    "jit": "off",
}
_KEPT_SETTINGS = {"role", "TimeZone"}  # a materialized view is computed in the application's zone
_MULTIRANGE_FOLLOWS_OWNER = 17  # from this version on


def render(plan: MoveBack, checksum: str, major: int) -> str:
    """Return the SQL file for psql that moves restored tables back to their original schemas.

    `checksum` is that of the definitions at the end of the load.
    """
    statements = transaction(plan, checksum, major).rstrip()
    return query("restore/tables/for_psql").format(summary="\n".join(_summary(plan)), transaction=statements)


def transaction(plan: MoveBack, checksum: str, major: int) -> str:
    """Return the statements of the file, without those for psql."""
    moves = plan.moves
    fields = {
        "settings": "\n".join(_settings(plan, major)),
        **frame_fields(plan.schemas[0], plan.owner, "create_objects"),
        "schema": moves.subjects[0].schema,
        "schemas": " ".join(plan.schemas),
        "address": ", ".join(map(str, plan.address)),
        "loader": literal(plan.loader),
        "subjects": literal(", ".join(each.former_name for each in moves.subjects)),
        "relations": _names(moves.subjects),
        "left_behind": _names(moves.left_behind),
        "labels": ",\n        ".join(literal(step.label) for step in plan.steps if step.label),
        "change_of_owner": _block(2, _change_of_owner(plan, checksum, major)),
        "moves": _block(3, map(_execute, moves.statements)),
        "definitions": _block(1, _definitions(plan)),
        "keys": _block(2, map(_key, _steps(plan, "key"))),
        "other_tables": _block(1, _statements(_steps(plan, "other table"))),
        "grants": _block(2, _grants(plan)),
    }
    return query("restore/tables/move_back").format(quote=dollar_quote("".join(fields.values()), "body"), **fields)


def frame_fields(schema: str, owner: str, function: str, arguments: str = "") -> dict[str, str]:
    """Return the parts with which a file calls its function as the owner, and tries again if it gets no lock.

    The function is in the schema `scratch`, and runs when the view `as_owner` is refreshed.
    """
    scratch = f"{schema}_0"
    begin, end = query("restore/tables/attempts").rstrip().split("\n{statements}\n")
    view = query("restore/tables/as_owner").rstrip()
    as_owner = view.format(scratch=scratch, owner=identifier(owner), function=function, arguments=arguments)
    return {"scratch": scratch, "as_owner": as_owner, "begin_attempts": begin, "end_attempts": end}


def _names(items: Iterable[Item]) -> str:
    """Return the former names of the relations among `items`, as a list of SQL strings."""
    relations = (each for each in items if each.kind in RELATIONS)
    return ", ".join(literal(f"{identifier(each.home)}.{identifier(each.name)}") for each in relations)


def _summary(plan: MoveBack) -> Iterator[str]:
    for kind, names in plan.left_out.items():
        for name in names:
            for line in escape_controls(f"Not restored: {kind}: {name}").splitlines():
                yield f"-- {line}"


def local_settings(major: int) -> Iterator[str]:
    """Yield the SET statements with which the transaction of a file begins."""
    for name, value in {**session_settings(major), **_SETTINGS}.items():
        if name not in _KEPT_SETTINGS:
            yield f"SET LOCAL {name} = '{value}';"


def _settings(plan: MoveBack, major: int) -> Iterator[str]:
    yield from local_settings(major)
    if not plan.needs_superuser:  # for event triggers; the path is safe only for the owner
        yield f"SET LOCAL search_path = {plan.search_path};"


def _change_of_owner(plan: MoveBack, checksum: str, major: int) -> Iterator[str]:
    """Yield the statements that give the objects to their owner, and fail if a definition has changed.

    The loader may have added code, which the owner would run. The check comes last, when the objects are locked.
    """
    if plan.owner == plan.loader:
        return
    objects = [f"SCHEMA {schema}" for schema in plan.schemas]
    for each in plan.moves.items:
        is_multirange = each.kind == "TYPE" and not each.whole
        if not (each.follows or (is_multirange and major >= _MULTIRANGE_FOLLOWS_OWNER)):
            objects.append(plan.moves.sql_names[each.key])
    for name in objects:
        yield _execute(f"ALTER {name} OWNER TO {identifier(plan.owner)}")
    yield f"IF '{checksum}' IS DISTINCT FROM (\n{checksum_query(plan.schemas)}) THEN"
    yield f"    RAISE 'a definition in {plan.schemas[0]} has changed since the restore' USING HINT = 'Restore again.';"
    yield "END IF;"


def _definitions(plan: MoveBack) -> Iterator[str]:
    yield _execute(f"SET LOCAL search_path = {plan.search_path}")
    for stage in ("parent", "definition", "refresh"):
        yield from _statements(_steps(plan, stage))


def _key(step: Step) -> str:
    addition, *comment = step.statements
    name, source, target = map(literal, (str(step.name), *step.tables))
    return f"({name}, {source}, {target}, {literal(addition)}, {literal(''.join(comment))}),"


def _grants(plan: MoveBack) -> Iterator[str]:
    for grantor, steps in groupby(_steps(plan, "revoke", "grant"), lambda step: step.grantor or plan.owner):
        yield f"PERFORM set_config('role', {literal(grantor)}, true);"
        for step in steps:
            if step.stage == "revoke":
                yield f"EXECUTE {literal(step.statements[0])} || everyone;"
            else:
                yield from _statements([step])


def _steps(plan: MoveBack, *stages: str) -> list[Step]:
    return [step for step in plan.steps if step.stage in stages]


def _statements(steps: Sequence[Step]) -> list[str]:
    return [_execute(keep_varchar_lists(statement)) for step in steps for statement in step.statements]


def _block(depth: int, statements: Iterable[str]) -> str:
    """Join statements, and indent only the first line of each: the others may be inside a name or a string."""
    return "\n".join("    " * depth + statement for statement in statements)


def _execute(statement: str) -> str:
    return f"EXECUTE {literal(statement)};"


def identifier(name: str) -> str:
    """Return a name as an SQL identifier, always quoted, and without escapes, which `to_regclass` does not read."""
    return '"{}"'.format(name.replace('"', '""'))


def literal(text: str) -> str:
    """Return a dollar-quoted SQL string constant, which shows the text as it is.

    >>> print(literal("it's"), literal("$$ $_"))
    $$it's$$ $__$$$ $_$__$
    """
    quote = dollar_quote(text)
    return f"{quote}{text}{quote}"


def dollar_quote(text: str, tag: str = "") -> str:
    """Return a dollar quote that does not occur in the text."""
    while f"${tag}$" in f"{text}$":
        tag += "_"
    return f"${tag}$"
