"""The passwords of an existing server's roles that haop can find: they go into `.env`, or replace an MD5 hash."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from urllib.parse import unquote

from haop.errors import Refused
from haop.model.adoption import OldContainer, OldServer
from haop.postgres import roles

# In a URL, and in a connection string of libpq, JDBC or .NET.
_INSIDE = (re.compile(r"://[^:/@]*:(.+)@"), re.compile(r"(?i)\bpassword=([^\s;&]+)"))
_FIELD = r"(?:\\.|[^:\\])*"


def known(old: OldContainer, server: OldServer, given: Sequence[str]) -> dict[str, str]:
    """By role, the password among those given and the variables of the Compose project that fits its hash."""
    candidates = [*dict.fromkeys(filter(None, (*given, old.password, *_of_variables(old))))]
    needed = {old.login, "postgres", *(database.owner for database in server.databases)}
    found = {}
    for role in server.roles:
        if role.login and role.verifier and (role.name in needed or role.verifier.startswith("md5")):
            fitting = (each for each in candidates if roles.matches(role.verifier, role.name, each))
            if password := next(fitting, None):
                found[role.name] = password
    return found


def _of_variables(old: OldContainer) -> Iterator[str]:
    for value in old.variables:
        yield value
        for inside in (found[1] for pattern in _INSIDE if (found := pattern.search(value))):
            yield from (inside, unquote(inside))


def read(passfile: Path) -> tuple[str, ...]:
    """The passwords in a file like libpq's `.pgpass`.

    Raises:
        Refused: it cannot be read, or has none.
    """
    try:
        lines = passfile.read_text(encoding="utf-8-sig").splitlines()
    except (OSError, UnicodeDecodeError) as error:
        raise Refused(f"cannot read {passfile}: {getattr(error, 'strerror', None) or 'not valid UTF-8'}") from error
    entries = (re.fullmatch(rf"(?!#)(?:{_FIELD}:){{4}}(.+)", line) for line in lines)
    if not (found := tuple(re.sub(r"\\(.)", r"\1", entry[1]) for entry in entries if entry)):
        raise Refused(f"{passfile} has no password", hint="write a line for each role: *:*:*:ROLE:PASSWORD")
    return found
