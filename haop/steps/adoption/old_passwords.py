"""Finds the passwords of the old server's roles, which the server itself has only as hashes."""

import re
from collections.abc import Sequence
from pathlib import Path

from haop.application import logins
from haop.clients.postgres import roles
from haop.errors import Refused
from haop.model import saved_text
from haop.steps.adoption.facts import OldContainer, OldServer

_FIELD = r"(?:\\.|[^:\\])*"


def known_passwords(old: OldContainer, server: OldServer, given: Sequence[str]) -> dict[str, str]:
    """Return the password of each role, found by matching --passfile and the Compose variables against its hash."""
    candidates = [*dict.fromkeys(filter(None, (*given, old.password, *logins.password_candidates(old.variables))))]
    needed = {old.login, "postgres", *(database.owner for database in server.databases)}
    passwords = {}
    for role in server.roles:
        if role.login and role.verifier and (role.name in needed or role.verifier.startswith("md5")):
            matching = (text for text in candidates if roles.password_matches(role.verifier, role.name, text))
            if password := next(matching, None):
                passwords[role.name] = password
    return passwords


def read_passfile(passfile: Path) -> tuple[str, ...]:
    """Return the passwords in a file like libpq's `.pgpass`.

    Raises:
        Refused: the file cannot be read, or contains no password.
    """
    try:
        lines = saved_text.decode(passfile.read_bytes()).splitlines()
    except (OSError, UnicodeError) as error:
        raise Refused(f"cannot read {passfile}: {getattr(error, 'strerror', None) or error}") from error
    entries = (re.fullmatch(rf"(?!#)(?:{_FIELD}:){{4}}(.+)", line) for line in lines)
    passwords = tuple(re.sub(r"\\(.)", r"\1", entry[1]) for entry in entries if entry)
    if not passwords:
        raise Refused(f"{passfile} has no password", hint="write a line for each role: *:*:*:ROLE:PASSWORD")
    return passwords
