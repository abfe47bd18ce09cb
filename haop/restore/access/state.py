"""The roles, rules and settings of a server, as `haop/backup/sql/access.sql` gives them."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

from haop.clients.postgres.connection import BoundedConnection, query


@dataclass(frozen=True, slots=True)
class Role:
    verifier: str = field(repr=False)  # "" without a password
    attributes: Sequence[str] = ()  # as in ALTER ROLE


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """What decides who can log in to a server, and with which settings."""

    roles: Mapping[str, Role]
    # Of ALTER ROLE and ALTER DATABASE, by whose they are, such as "the role shop": lines of the form name=value.
    settings: Mapping[str, Sequence[str]] = field(default_factory=dict, repr=False)
    files: Mapping[str, str] = field(default_factory=dict, repr=False)  # the configuration in the data directory
    edited_at: Mapping[str, float] = field(default_factory=dict)  # of each file that the server reads

    @classmethod
    def parse(cls, text: str) -> Self:
        """Return the state in the query's JSON object."""
        found = json.loads(text)
        return cls(
            roles={name: Role(**role) for name, role in found["roles"].items()},
            settings=found["settings"],
            files={name: _text(content or "") for name, content in found["files"].items()},
            edited_at=found["edited_at"],
        )

    @classmethod
    def of_line(cls, line: str) -> Self:
        """Return the state in the query's result."""
        return cls.parse(_text(line.strip().removeprefix("access x")))

    @classmethod
    def read(cls, session: BoundedConnection) -> Self:
        """Return the state of a superuser's server."""
        ((line,),) = session.execute(query("backup/access")).fetchall()
        return cls.of_line(line)


def _text(hexadecimal: str) -> str:
    return bytes.fromhex(hexadecimal).decode(errors="replace")
