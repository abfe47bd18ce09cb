"""The records of passwords that differ from those of `.env`. A mapping has the passwords by role."""

from haop.state.record import Entry, Kind, Record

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
