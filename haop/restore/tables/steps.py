"""Chooses the steps that complete the moved objects: keys, triggers, views, grants and the like. Pure."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

from haop.restore.tables.manifest import Manifest, Need, Step
from haop.restore.tables.moves import Moves


def facts_to_check(manifest: Manifest) -> list[str]:
    """Return the facts about the live database that decide which steps of a move back can run; see `sql/facts.sql`."""
    facts = {need.fact for step in manifest.steps for need in step.needs}
    facts |= {f"EXISTS {step.label}" for step in manifest.steps if step.label}
    facts |= {f"EXISTS table {table}" for step in manifest.steps for table in step.tables}
    facts |= {f"OID {step.table_oid}" for step in manifest.steps if step.table_oid}
    for schema in manifest.homes:
        facts |= rights_in(schema.name)
    return sorted(facts)


def rights_in(schema: str) -> set[str]:
    """Return the names of the facts that the owner has USAGE and CREATE in a schema."""
    return {f"USAGE IN {schema}", f"CREATE IN {schema}"}


class StepChoice:
    """The steps of a move back, divided into those that run and those that cannot.

    `chosen` has each step after those that it needs. `impossible` steps have another owner, or lack something.
    """

    def __init__(
        self, manifest: Manifest, moves: Moves, facts: Collection[str], owner: str, *, can_set_role: bool
    ) -> None:
        self.chosen: list[Step] = []
        self.impossible: list[Step] = []
        self._owner, self._can_set_role = owner, can_set_role
        self._facts = set(facts).union(*map(rights_in, moves.new_schemas))
        moving = {each.key for each in moves.items}
        steps = [step for step in manifest.steps if step.carrier not in moving]
        self._creators = {step.key: step for step in steps if step.label}
        self._caused: dict[int, list[Step]] = defaultdict(list)
        for step in steps:
            for cause in step.causes:
                self._caused[cause].append(step)

        self._is_there: dict[int | None, bool] = {}
        back = [schema.key for schema in manifest.homes if schema.name in moves.new_schemas]
        for item in moves.items:
            if item.key not in moves.renamed and f"USAGE IN {item.home}" in self._facts:
                back.append(item.key)
            elif item.kind not in {"ROUTINE", "SEQUENCE"}:  # for these, the live object of that name will do
                self._is_there[item.key] = False
        self._is_there.update(dict.fromkeys(back, True))
        self._lost = self._find_lost(back, is_still_to_drop=not moves.are_gone)
        for key in back:
            self._add_properties(key)
        for step in steps:
            if step.key in self._lost:
                self._add(step)

    def dependents(self, keys: Iterable[int]) -> list[Step]:
        """Return the steps for the objects and properties that would be dropped with these objects."""
        found, seen, waiting = [], set[int](), list(keys)
        while waiting:
            for step in self._caused[waiting.pop()]:
                found.append(step)
                if step.label and step.key and step.key not in seen:
                    seen.add(step.key)
                    waiting.append(step.key)
        return found

    def _find_lost(self, back: Sequence[int], *, is_still_to_drop: bool) -> set[int]:
        """Return the keys of the objects that went, or will go, with the dropped ones."""
        lost, waiting = set[int](), list(back)
        while waiting:
            for step in self._caused[waiting.pop()]:
                if step.label and step.key and step.key not in lost and (is_still_to_drop or not self._exists(step)):
                    lost.add(step.key)
                    waiting.append(step.key)
        return lost

    def _exists(self, step: Step) -> bool:
        return f"EXISTS {step.label}" in self._facts

    def _add_properties(self, key: int) -> None:
        for step in self._caused[key]:
            if not step.label:
                self._add(step)

    def _add(self, step: Step) -> None:
        if step.key in self._is_there:
            return
        if step.key:
            self._is_there[step.key] = False  # ends a cycle
        if step.stage == "other table" and f"EXISTS table {step.tables[0]}" not in self._facts:
            if f"OID {step.table_oid}" in self._facts:  # the table was renamed; a dropped one lacks nothing
                self.impossible.append(step)
            return
        is_allowed = step.owner in {None, self._owner} and (self._can_set_role or not step.grantor)
        if not (step.statements and is_allowed and all(map(self._provide, step.needs))):
            self.impossible.append(step)
            return
        self.chosen.append(step)
        if step.key:
            self._is_there[step.key] = True
            self._add_properties(step.key)

    def _provide(self, need: Need) -> bool:
        """Return whether the need is met, after adding the step that creates a missing object."""
        creator = self._creators.get(need.key)
        if creator and (need.key in self._lost or not self._exists(creator)):
            self._add(creator)
        return self._is_there.get(need.key, need.fact in self._facts)
