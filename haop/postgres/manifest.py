"""What a restored copy says about the objects that it prints; `sql/restore/5_manifest.sql` writes it."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

RELATIONS = frozenset({"TABLE", "VIEW", "MATERIALIZED VIEW"})


class Argument(NamedTuple):
    """The type of an argument of a function or an operator."""

    schema: str
    name: str
    array: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Item:
    """An object that is restored."""

    key: int
    unit: int  # the key of the table or type that it is a part of; else its own
    kind: str  # as ALTER names it
    schema: str  # the new one
    name: str
    home: str  # the schema that it was in
    arguments: tuple[Argument, ...] = ()
    owner: str = ""  # the former one
    asked: bool = False  # else it comes because it is needed
    named: bool = False  # in the text of a function
    definition: str | None = None  # of such a function
    follows: bool = False  # its table, into another schema
    definer: bool = False  # a SECURITY DEFINER function
    private: bool = False  # a function that PUBLIC could not execute

    @property
    def whole(self) -> bool:
        """Whether it is no part of another object."""
        return self.key == self.unit


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """The objects, and how to load them."""

    objects: Sequence[Item]  # those that were asked for first, in that order
    needs: Sequence[tuple[int, int]]  # a unit, and one that it depends on
    loads: Sequence[tuple[int, str]]  # a unit, and the COPY for the next rows
    sequences: Sequence[str]  # statements that set them
    extensions: Mapping[str, str]  # needed and gone, each with its schema
    reused: Sequence[str]  # objects of the live database, in words
    used_schemas: Sequence[str]
    authors: Sequence[str]  # the former owners of all that is restored or used
    left_out: Mapping[str, Sequence[str]]  # names, by their kind

    @classmethod
    def parse(cls, text: bytes) -> "Manifest":
        """From its JSON."""
        found = json.loads(text)
        found["objects"] = [
            Item(**{**each, "arguments": tuple(map(Argument._make, each["arguments"]))}) for each in found["objects"]
        ]
        return cls(**{**found, "extensions": dict(found["extensions"]), "left_out": dict(found["left_out"])})

    @property
    def schemas(self) -> list[str]:
        """The new schemas."""
        return sorted({each.schema for each in self.objects})
