"""The reasons why a mount of the application cannot be copied."""

from enum import StrEnum


class Omission(StrEnum):
    """The reasons without details. Code decides only on these; a reason with details is text for the operator.

    A source sends the values to its follower, which may have another release, and compares and prints them. So a
    value never changes.
    """

    UNDECLARED = "mounted, but not by the Compose files that haop knows"
    ONLY_DATABASE = "only the database mounts it"
    ANONYMOUS = "an anonymous volume"
    SINGLE_FILE = "a single file outside the folder"
    SOCKET = "a socket"
    DATABASE_SOCKET = "the database's socket"
    DATABASE_DATA = "the database's data"
    AMONG_DATA = "PostgreSQL's data directory has it"
    SYSTEM_PATH = "a system path"
    AMONG_SYSTEM = "among the system's files, where the other machine may not write"
    USER_HOME = "a user's home"
    HAOP_FILES = "haop's own"
    BACKUPS = "haop's backups"
    IN_MEMORY = "only in memory"
    INVALID_NAME = "no name of a volume"


# The other mounts that cannot be copied have no files of the application: sockets, system paths, shared storage.
WITH_FILES = {
    *(Omission.UNDECLARED, Omission.ANONYMOUS, Omission.SINGLE_FILE),
    *(Omission.USER_HOME, Omission.AMONG_DATA, Omission.AMONG_SYSTEM),
}
