"""What a whole restore stores about passwords."""

from haop.core.state.record import Deleted, Record

DUE_PASSWORDS = Record(
    "restore-passwords.json",
    dict[str, str],
    about="The hashes of the application's passwords, until a whole restore has given them to its roles.",
    deleted=Deleted.WITH_DATA,
    secret=True,
)
