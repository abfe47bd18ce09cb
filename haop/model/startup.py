"""The first exchange of PostgreSQL's protocol: the startup message, and the server's first answer to it. Pure.

A client library reports a refusal in the server's own language. The SQLSTATE in the answer is the same in every
language (PostgreSQL's manual, "Message Formats", StartupMessage and ErrorResponse).
"""

import struct
from dataclasses import dataclass

from haop.model.status import NoAnswer

_PROTOCOL = 3 << 16
_STARTING = "57P03"  # cannot_connect_now: starting up, shutting down, or in recovery
# pg_hba.conf has no line for this client; it may have one with TLS. Only a server that accepts connections says so.
_NO_HBA_ENTRY = "28000"
# The first answer is never longer.
LONGEST = 2**14


@dataclass(frozen=True, slots=True)
class FirstWord:
    """The first answer of a running server to a new client."""

    code: str | None  # SQLSTATE; None: it asks the client to authenticate

    @property
    def welcome(self) -> bool:
        r"""Whether the server may accept a client.

        >>> first_word(b"E\0\0\0\x22SFATAL\0C28000\0Mno pg_hba.conf entry, no encryption\0\0").welcome
        True
        """
        return self.code in {None, _NO_HBA_ENTRY}

    @property
    def kind(self) -> NoAnswer:
        """The kind of refusal: the server is starting, or refuses the connection."""
        return NoAnswer.STARTING if self.code == _STARTING else NoAnswer.DENIED


def request(user: str, database: str) -> bytes:
    """The startup message of that user; it contains no secret."""
    parameters = b"".join(part.encode() + b"\0" for part in ("user", user, "database", database)) + b"\0"
    return struct.pack("!ii", len(parameters) + 8, _PROTOCOL) + parameters


def first_word(answer: bytes) -> FirstWord | None:
    r"""Parse the beginning of an answer; None if it is not PostgreSQL's protocol.

    >>> first_word(b"R\0\0\0\x08\0\0\0\x0a")
    FirstWord(code=None)
    >>> first_word(b"E\0\0\0\x22SERROR\0C53300\0Mlo siento\0\0").kind
    <NoAnswer.DENIED: 'the server is running, but refuses the connection'>
    """
    if answer[:1] == b"R":
        return FirstWord(None)
    if answer[:1] != b"E":
        return None
    fields = answer[5:].split(b"\0")
    code = next((field[1:].decode(errors="replace") for field in fields if field[:1] == b"C"), "XX000")
    return FirstWord(code)
