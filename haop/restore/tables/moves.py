"""The statements that move restored objects to their former schemas. Pure."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from haop.backup.identifiers import quoted
from haop.restore.tables.manifest import RELATIONS, Argument, Item, Names

_NAME_BYTES = 63


@dataclass(frozen=True, slots=True)
class Moves:
    """The statements that move dropped objects back; if none was dropped, all requested objects."""

    subjects: Sequence[Item]  # the requested objects that move
    are_gone: bool  # whether the subjects are missing in the live database
    items: Sequence[Item]  # all objects that move
    sql_names: Mapping[int, str]  # by key: as ALTER names them before the move
    new_schemas: Collection[str]  # former schemas that the statements create
    statements: Sequence[str]
    renamed: Mapping[int, str]  # by key: descriptions of the objects whose names are taken in the live database
    stuck: Sequence[str]  # operators whose names are taken: they cannot be renamed
    staying: Sequence[Item] = ()  # the requested objects that must not take the place of their originals
    left_behind: Sequence[Item] = ()  # the requested objects that do not move, because their names are taken


def plan_moves(objects: Sequence[Item], needs: Iterable[tuple[int, int]], names: Names, owner: str) -> Moves:
    """Choose the restored objects that move back to their original schemas, and return the statements for it.

    Each object moves with its parts and dependencies, which DROP SCHEMA ... CASCADE would otherwise drop.
    """
    choice = _Choice(objects, needs, names)
    moves = _Mover(names, owner, replaced=choice.replaced).run(choice.subjects, choice.moving)
    return replace(moves, staying=choice.staying, left_behind=choice.left_behind)


class _Choice:
    """Decides which objects move. A unit is a top-level object with its parts, and has that object's key."""

    def __init__(self, objects: Sequence[Item], needs: Iterable[tuple[int, int]], names: Names) -> None:
        self._objects = objects
        self._asked = [each for each in objects if each.whole and each.asked]
        self._needs: dict[int, list[int]] = defaultdict(list)
        for unit, other in needs:
            self._needs[unit].append(other)
        former_names = {(each.schema, each.name): (each.home, each.name) for each in objects if _is_type(each)}
        # The requested units whose originals are in the live database.
        self._existing = {
            each.key
            for each in self._asked
            if names.has(each.kind, each.home, each.name, _arguments(each, former_names))
        }

    @cached_property
    def subjects(self) -> list[Item]:
        """The requested objects that move: the dropped ones, or else all."""
        return [each for each in self._dropped or self._asked if each.key not in self._barred]

    @property
    def replaced(self) -> Collection[int]:
        """The units whose originals the operator drops first; none if only dropped objects move."""
        return set() if self._dropped else self._existing

    @cached_property
    def moving(self) -> list[Item]:
        """The subjects and the restored dependencies, with their parts and all that they need."""
        if self.staying and not self.subjects:
            return []
        dependencies = [each for each in self._objects if not each.asked and each.unit not in self._barred]
        units = self._with_needs(each.unit for each in (*self.subjects, *dependencies))
        return [each for each in self._objects if each.unit in units]

    @cached_property
    def staying(self) -> list[Item]:
        return [each for each in self._asked if each.key in self._barred]

    @property
    def left_behind(self) -> list[Item]:
        decided = self._barred | {each.unit for each in self.moving}
        return [each for each in self._asked if each.unit not in decided]

    @cached_property
    def _dropped(self) -> list[Item]:
        """The requested objects that the live database lacks, except those that need a relation that it has.

        A view on the copy of a table that still exists would show stale rows for ever.
        """
        present = {each.key for each in self._asked if each.key in self._existing and each.kind in RELATIONS}
        missing = (each for each in self._asked if each.key not in self._existing)
        return [each for each in missing if each.kind == "TABLE" or not present & self._with_needs([each.key])]

    @cached_property
    def _barred(self) -> set[int]:
        """The units that must not take the place of their originals, and all that need one of those.

        A table that lacks rows is better than none, but must not replace the one that may have them.
        """
        unfit = {
            each.unit for each in self._objects if each.managed_as or (each.lacks_rows and each.key in self._existing)
        }
        unfit |= {each.unit for each in self._asked if each.renamed_to}
        return {each.unit for each in self._objects if unfit and unfit & self._with_needs([each.unit])}

    def _with_needs(self, units: Iterable[int]) -> set[int]:
        """Return these units with all that they need, also indirectly."""
        found, waiting = set[int](), list(units)
        while waiting:
            if (unit := waiting.pop()) not in found:
                found.add(unit)
                waiting += self._needs.get(unit, ())
        return found


class _Mover:
    """Generates the statements, and tracks the schema of each type as it moves."""

    def __init__(self, names: Names, owner: str, *, replaced: Collection[int]) -> None:
        self._names = names
        self._owner = owner
        self._replaced = replaced  # units whose live counterparts the operator drops first
        self._schemas = set(names.schemas)
        self._types: dict[tuple[str, str], tuple[str, str]] = {}
        self._statements: list[str] = []
        self._renamed: dict[int, str] = {}
        self._stuck: list[str] = []

    def run(self, subjects: Sequence[Item], moving: Sequence[Item]) -> Moves:
        """Return the statements that move the objects, in a valid order.

        Indexes and sequences get free names before their table moves; signatures name types that have moved.
        """
        sql_names = {each.key: self._object(each, each.name) for each in moving}
        for each in sorted(moving, key=lambda each: (not each.follows, not _is_type(each), each.kind != "TABLE")):
            self._move(each)
        return Moves(
            subjects=subjects,
            are_gone=not self._replaced,
            items=moving,
            sql_names=sql_names,
            new_schemas=self._schemas.difference(self._names.schemas),
            statements=self._statements,
            renamed=self._renamed,
            stuck=self._stuck,
        )

    def _move(self, item: Item) -> None:
        name = item.name
        if item.unit not in self._replaced and self._names.has(
            item.kind, item.home, name, _arguments(item, self._types)
        ):
            if item.kind == "OPERATOR":
                self._stuck.append(f"{item.schema}.{name}")
                return
            name = _with_suffix(name, f"_{item.schema.removeprefix('restored_')}", item.key)
            self._statements.append(f"ALTER {self._object(item, item.name)} RENAME TO {self._name(name)};")
            self._renamed[item.key] = f"{item.home}.{item.name} as {name}"
        if item.follows:
            return
        if item.home not in self._schemas:
            self._schemas.add(item.home)
            schema, owner = self._name(item.home), self._name(self._owner)
            self._statements.append(f"CREATE SCHEMA IF NOT EXISTS {schema} AUTHORIZATION {owner};")
        self._statements.append(f"ALTER {self._object(item, name)} SET SCHEMA {self._name(item.home)};")
        if _is_type(item):
            self._types[item.schema, item.name] = item.home, name

    def _object(self, item: Item, name: str) -> str:
        types = []
        for each in _arguments(item, self._types):
            element = self._name(each.schema, each.name)
            types.append(f"{element}[]" if each.array else element)
        if item.kind == "OPERATOR":
            return f"OPERATOR {item.schema}.{name} ({', '.join(['NONE', *types][-2:])})"
        signature = f"({', '.join(types)})" if item.kind == "ROUTINE" else ""
        return f"{item.kind} {self._name(item.schema, name)}{signature}"

    def _name(self, *parts: str) -> str:
        return ".".join(quoted(part, self._names.keywords) for part in parts)


def _is_type(item: Item) -> bool:
    return item.kind in {"TYPE", *RELATIONS}


def _arguments(item: Item, moved: Mapping[tuple[str, str], tuple[str, str]]) -> tuple[Argument, ...]:
    return tuple(Argument(*moved.get((schema, name), (schema, name)), array) for schema, name, array in item.arguments)


def _with_suffix(name: str, suffix: str, key: int) -> str:
    """Append the suffix. A long name is truncated and gets the object's OID, to stay unique."""
    if len(f"{name}{suffix}".encode()) > _NAME_BYTES:
        suffix = f"_{key % 2**32}{suffix}"
    return name.encode()[: _NAME_BYTES - len(suffix)].decode(errors="ignore") + suffix
