"""`database.hba` of `haop.toml`: which roles may log in to which databases, as lines of `pg_hba.conf`.

Its entries have no address. The nodes see only that of the endpoint, which checks the clients' addresses itself.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from haop.model.config.table import SpecError, Table

PASSWORD, REJECT = "scram-sha-256", "reject"
LOADERS = "haop_loaders"  # the group of the temporary roles that load restored tables

_NAME = r'(?:"[^"\\\n]+"|[^\s"#,@\\][^\s"#,\\]*)'
_NAMES = rf"{_NAME}(?:,{_NAME})*"
_ENTRY = re.compile(rf" *(host|hostssl|hostnossl) +({_NAMES}) +({_NAMES}) +({PASSWORD}|{REJECT}) *")


@dataclass(frozen=True, slots=True)
class Rules:
    """The roles and databases that pg_hba.conf allows for a client address."""

    entries: Sequence[str] = ()  # Without any, every role may log in to every database.
    own_roles: Sequence[str] = ()  # haop's own, which no entry restricts.

    def lines(self, kind: str, address: str) -> Iterator[tuple[str, str, str, str, str]]:
        """Yield the columns of the lines of `pg_hba.conf` that admit an address for one type of connection.

        >>> rules = Rules(["hostssl shop app scram-sha-256", "hostnossl all all reject"], ["monitor"])
        >>> for line in rules.lines("hostssl", "samenet"):
        ...     print(*line)
        hostssl all "monitor",+haop_loaders samenet scram-sha-256
        hostssl replication "monitor",+haop_loaders samenet scram-sha-256
        hostssl shop app samenet scram-sha-256
        """
        free = ",".join([*(f'"{role}"' for role in self.own_roles), f"+{LOADERS}"]) if self.entries else "all"
        yield kind, "all", free, address, PASSWORD
        yield kind, "replication", free, address, PASSWORD
        for entry in filter(None, map(_ENTRY.fullmatch, self.entries)):
            wanted, databases, roles, method = entry.groups()
            if kind in {"host", wanted}:
                yield wanted, databases, roles, address, method
            elif wanted == "host":
                yield kind, databases, roles, address, method


OPEN = Rules()


def is_entry(text: str) -> bool:
    return bool(_ENTRY.fullmatch(text))


def parse_hba(database: Table) -> tuple[str, ...]:
    """Return the entries of `database.hba`.

    Raises:
        SpecError: an entry has another form.
    """
    entries = database.texts("hba")
    if wrong := [entry for entry in entries if not is_entry(entry)]:
        expected = f'TYPE DATABASE ROLE and {PASSWORD} or {REJECT}, such as "hostssl shop app {PASSWORD}"'
        raise SpecError(database.key("hba"), f"expected {expected}, not {wrong[0]!r}")
    return entries
