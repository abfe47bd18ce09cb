"""Plans the move back of restored tables: their owner, the login, and the objects that return with them."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from haop.clients.postgres.connection import BoundedConnection, query
from haop.errors import HaopError
from haop.restore.tables import load
from haop.restore.tables.manifest import Item, Manifest, Names, Step
from haop.restore.tables.moves import Moves, plan_moves
from haop.restore.tables.steps import StepChoice, facts_to_check, rights_in

_IN_PATH = "PATH "  # with a schema: the fact that it is in the search path
_ADDRESS = """
    SELECT classid, objid FROM pg_depend, pg_identify_object_as_address(classid, objid, 0)
    WHERE (refclassid, refobjid) = ('pg_namespace'::regclass, %(schema)s::text::regnamespace)
        AND classid = (%(key)s::bigint >> 32)::oid
        AND %(name)s = coalesce(object_names[2], (SELECT typname::text FROM pg_type WHERE oid = objid))"""
# A function in the search path wins over PostgreSQL's own if its arguments fit better.
_WITH_OTHERS_CODE = """
    SELECT nspname FROM pg_namespace JOIN (
        SELECT pronamespace, proowner FROM pg_proc UNION SELECT oprnamespace, oprowner FROM pg_operator
    ) AS code ON pronamespace = oid WHERE NOT pg_has_role(proowner, %s::name, 'MEMBER')"""


@dataclass(frozen=True, slots=True, kw_only=True)
class MoveBack:
    """The plan for moving restored tables back to their original schemas, from which the SQL file is written."""

    schemas: Sequence[str]  # the new ones
    moves: Moves
    steps: Sequence[Step]
    left_out: Mapping[str, Sequence[str]]  # names, by their kind
    loader: str  # owns the objects before the move
    owner: str  # owns them afterwards; all code runs as this role
    needs_superuser: bool  # as the login
    address: tuple[int, int]  # catalog and OID of the first subject, which tell whether the file has run
    search_path: str  # as SQL; for function bodies, and for operators that a definition cannot qualify


def plan(
    link: BoundedConnection, manifest: Manifest, names: Names, loader: str, owner: str, *, can_log_in: bool
) -> MoveBack:
    """Plan how restored objects move back to their original schemas, by comparing them with the live database.

    `link` is a superuser's connection. `can_log_in` says whether `haop psql` can log in as `loader`.
    """
    moves = plan_moves(manifest.objects, manifest.needs, names, owner)
    asked = {"role": owner, "facts": ["SUPERUSER", *facts_to_check(manifest)]}
    link.execute("SET jit = off")
    facts = {fact for (fact,) in link.execute(query("restore/tables/facts"), asked)}
    path = _safe_schemas(link, manifest, owner)
    facts |= {f"{_IN_PATH}{name}" for name in path}
    may_move = all(each.home in moves.new_schemas or rights_in(each.home) <= facts for each in moves.items)
    needs_superuser = not (can_log_in and owner == loader and may_move)
    choice = StepChoice(manifest, moves, facts, owner, can_set_role=needs_superuser or "SUPERUSER" in facts)
    return MoveBack(
        schemas=manifest.schemas,
        moves=moves,
        steps=choice.chosen,
        left_out=_left_out(manifest, moves, choice, owner),
        loader=loader,
        owner=owner,
        needs_superuser=needs_superuser,
        address=_address(link, moves.subjects[0]),
        search_path=", ".join(["pg_catalog", *path.values()]),
    )


def _left_out(manifest: Manifest, moves: Moves, choice: StepChoice, owner: str) -> dict[str, list[str]]:
    missing = {(kind, name) for kind, names in load.left_out(manifest, owner).items() for name in names}
    # The live tables beside those that stay behind have their own keys, triggers and grants.
    behind = {each.key for each in moves.left_behind}
    untouched = choice.dependents(each.key for each in manifest.objects if each.unit in behind)
    # So has a schema that still exists.
    existing = {each.key for each in manifest.homes if each.name not in moves.new_schemas}
    untouched += [step for step in manifest.steps if not step.label and existing.intersection(step.causes)]
    missing -= {(step.kind, step.name) for step in (*choice.chosen, *untouched)}
    missing |= {(step.kind, step.name) for step in choice.impossible if step.kind and step.name}
    for schema in manifest.homes:
        if schema.name in moves.new_schemas and schema.owner != owner:
            missing.add((f"owners (now {owner})", schema.owner))
    by_kind = defaultdict(list)
    for kind, name in sorted(missing):
        by_kind[kind].append(name)
    return dict(by_kind)


def _address(link: BoundedConnection, item: Item) -> tuple[int, int]:
    found = link.execute(_ADDRESS, {"schema": item.schema, "name": item.name, "key": item.key}).fetchone()
    if not found:
        raise HaopError(f"{item.schema}.{item.name} was dropped or moved during the restore")
    return found[0], found[1]


def _safe_schemas(link: BoundedConnection, manifest: Manifest, owner: str) -> dict[str, str]:
    """Return the schemas for the owner's search path, each with its quoted name."""
    needed = [fact.removeprefix(_IN_PATH) for fact in facts_to_check(manifest) if fact.startswith(_IN_PATH)]
    return safe_schemas(link, [*manifest.used_schemas, "public", *needed], owner)


def safe_schemas(link: BoundedConnection, names: Sequence[str], owner: str) -> dict[str, str]:
    """Return those of the schemas in which no other role can shadow the owner's functions, with their quoted names."""
    unsafe = {name for (name,) in link.execute(_WITH_OTHERS_CODE, [owner])}
    safe = {}
    for name in names:
        ((path,),) = link.execute(query("restore/tables/search_path"), {"schemas": [name], "owner": owner})
        if path and name not in unsafe:
            safe[name] = path
    return safe
