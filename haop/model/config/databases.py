"""The databases, roles and extensions of `haop.toml`: `[database]`, `[[databases]]` and `[[roles]]`."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from haop.model.config.table import SpecError, Table

# Of databases, roles and extensions. They are quoted in scripts and SQL, and unescaped in URLs.
SQL_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,62}")
SQL_NAME_RULE = "letters a-z and A-Z, digits, _, - and dots, at most 63"
# Of the database of a protected container, which is in no script and no URL. psql would take = or :// for an address.
EXISTING_NAME = re.compile(r"""[^\x00-\x1f\x7f"'\\=/]{1,63}""")
EXISTING_NAME_RULE = "at most 63 characters, without quotes, slashes and ="


@dataclass(frozen=True, slots=True)
class DatabaseSpec:
    """A database, the role that owns it, and the extensions to create in it."""

    name: str
    owner: str
    extensions: tuple[str, ...] = ()


def password_key(role: str) -> str:
    """Return the key of `.env` with the password of a role other than the owner of `[database]`.

    >>> password_key("my-wiki")
    'ROLE_MY_WIKI_PASSWORD'
    """
    return f"ROLE_{re.sub('[.-]', '_', role).upper()}_PASSWORD"


def parse_extensions(table: Table) -> tuple[str, ...]:
    """Parse and validate the key `extensions` of a database's table."""
    names = table.texts("extensions")
    for name in names:
        if not SQL_NAME.fullmatch(name):
            raise SpecError(table.key("extensions"), f"expected names ({SQL_NAME_RULE}), not {name!r}")
    return tuple(dict.fromkeys(names))


def parse_databases(tables: Sequence[Table], first: DatabaseSpec) -> tuple[DatabaseSpec, ...]:
    """Parse the `[[databases]]`; `first` is the database that `[database]` declares."""
    found = {first.name: first}
    for table in tables:
        name = table.name("name", SQL_NAME, SQL_NAME_RULE)
        if name in found:
            raise SpecError(table.key("name"), f"the database '{name}' is declared twice; remove one of them")
        if name in {"postgres", "template0", "template1"}:
            raise SpecError(table.key("name"), f"'{name}' is reserved by PostgreSQL; choose another name")
        found[name] = DatabaseSpec(name, table.name("owner", SQL_NAME, SQL_NAME_RULE), parse_extensions(table))
        _close(table, found[name].owner, first.owner)
    return tuple(found.values())[1:]


def parse_roles(tables: Sequence[Table], owners: Sequence[Table], first_owner: str) -> tuple[str, ...]:
    """Return the owners of the `[[databases]]` and the `[[roles]]`, each once, without the owner of `[database]`."""
    by_key: dict[str, str] = {}
    for table, key in (*((each, "owner") for each in owners), *((each, "name") for each in tables)):
        name = table.name(key, SQL_NAME, SQL_NAME_RULE)
        _close(table, name, first_owner)
        if name == first_owner:
            continue
        if name in {"postgres", "public", "none"} or name.startswith(("pg_", "haop_")):
            by = "haop" if name.startswith("haop_") else "PostgreSQL"
            raise SpecError(table.key(key), f"the role '{name}' is reserved by {by}; choose another name")
        if (other := by_key.setdefault(password_key(name), name)) != name:
            problem = f"'{name}' and '{other}' would share {password_key(name)} in .env; choose another name"
            raise SpecError(table.key(key), problem)
    return tuple(by_key.values())


def _close(table: Table, role: str, first_owner: str) -> None:
    if "password" in table.values:
        key = "DATABASE_PASSWORD" if role == first_owner else password_key(role)
        raise SpecError(table.key("password"), f"haop.toml has no passwords; write it into .env, as {key}")
    table.close()
