"""Adds a dropped column again, with its default, its constraints and its indexes."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from haop.clients.postgres.connection import BoundedConnection
from haop.restore.rows.chosen.state import Definition, State
from haop.restore.tables.move_back_file import identifier, literal

_IDENTITY = "SELECT identity FROM pg_identify_object(%s::oid, %s::oid, 0)"


@dataclass(frozen=True, slots=True, kw_only=True)
class Dropped:
    """A column that the live table lacks. All texts are SQL."""

    table: str
    name: str
    definition: Definition
    default: str | None  # None also if it uses an object that is gone
    is_for_all_rows: bool  # so a row that gets no value is younger than the column's drop

    @property
    def fills_young_rows(self) -> bool:
        return bool(self.definition.is_required and self.default and self.is_for_all_rows)

    @property
    def summary(self) -> str:
        """The column in the plan."""
        parts = [self.name, "again, as", self.definition.type]
        if self.definition.is_required:
            parts.append("NOT NULL")
        if self.default:
            parts.append(f"DEFAULT {self.default}")
        return " ".join(parts) + ("; younger rows take that default" if self.fills_young_rows else "")

    def additions(self) -> Iterator[str]:
        """Yield the statements that add the column, without a value in any row."""
        collation = f" COLLATE {self.definition.collation}" if self.definition.collation else ""
        yield f"ALTER TABLE {self.table} ADD {self.name} {self.definition.type}{collation}"
        if self.default:
            yield f"ALTER TABLE {self.table} ALTER {self.name} SET DEFAULT {self.default}"

    def completion(self) -> Iterator[str]:
        """Yield the statements that follow the return of the values. Rows that still have none give a warning."""
        if self.fills_young_rows:
            yield f"UPDATE {self.table} SET {self.name} = DEFAULT WHERE num_nulls({self.name}) = 1"
        if self.definition.is_required:
            require = f"ALTER TABLE {self.table} ALTER {self.name} SET NOT NULL"
            message = f"the column {self.name} returns without NOT NULL, because some rows have no value in it"
            warning = f"RAISE WARNING '%', {literal(message)} USING HINT = {literal(f'fill them, and run: {require};')}"
            yield "DO " + literal(f"BEGIN {require}; EXCEPTION WHEN not_null_violation THEN {warning}; END")


def parts_of(columns: Iterable[Dropped]) -> Iterator[str]:
    """Yield the statements that create the columns' constraints and indexes. One that fails gives a warning."""
    parts = {statement: name for column in columns for name, statement in column.definition.parts}
    # A foreign key needs the unique index to which it refers.
    for statement, name in sorted(parts.items(), key=lambda part: " FOREIGN KEY (" in part[0]):
        hint = literal(f"remove the cause, and run: {statement};")
        warning = f"RAISE WARNING '% does not return: %', {literal(name)}, SQLERRM USING HINT = {hint}"
        yield "DO " + literal(f"BEGIN EXECUTE {literal(statement)}; EXCEPTION WHEN OTHERS THEN {warning}; END")


def look_up(link: BoundedConnection, state: State, names: Iterable[str]) -> list[Dropped]:
    """Return these columns of a state, as the live database can have them."""
    table, columns = ".".join(map(identifier, state.question.name)), []
    for name in names:
        definition = state.definitions[name]
        has_needs = all(
            link.execute(_IDENTITY, [catalog, oid]).fetchone() == (identity,)
            for catalog, oid, identity in definition.needs
        )
        columns.append(
            Dropped(
                table=table,
                name=name,
                definition=definition,
                default=definition.default if has_needs else None,
                is_for_all_rows=state.question.condition == "true",
            )
        )
    return columns
