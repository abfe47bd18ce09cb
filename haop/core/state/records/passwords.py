"""The records of passwords that differ from those of `.env`. A mapping has the passwords by role."""

from haop.core.state.record import Entry, Kind, Record

SECRETS_FOLDER = Entry(
    "secrets",
    about="Passwords. Both `.haop` and the state directory have such a folder.",
    kind=Kind.FOLDER,
    secret=True,
    moved=False,
)
SUPERUSER_PASSWORDS = Record(
    "secrets/superuser_password",
    str,
    about="The superuser's last valid password; during a change, the new one before it.",
    secret=True,
)
RETIRED_PASSWORDS = Record(
    "secrets/retired_passwords.json",
    dict[str, str],
    about="Passwords that `.env` still had at a promotion, although the other machine had replaced them.",
    secret=True,
)
HELD_PASSWORDS = Record(
    "secrets/held_passwords.json",
    dict[str, str],
    about="The passwords in an adopted application's own variables, where they differ from `.env`.",
    secret=True,
)
