"""A position in the write-ahead log."""

import re
from dataclasses import dataclass
from typing import Self

_SHAPE = re.compile(r"([0-9A-Fa-f]{1,8})/([0-9A-Fa-f]{1,8})")


@dataclass(frozen=True, slots=True, order=True)
class Lsn:
    """A log sequence number: a byte position. Two of them subtract to bytes.

    >>> Lsn.parse("1/10") - Lsn.parse("0/FFFFFFF0")
    32
    >>> str(Lsn.parse("0/03000148"))
    '0/3000148'
    """

    position: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read PostgreSQL's own notation, two hexadecimal halves.

        Raises:
            ValueError: the text is not of that form.
        """
        if not (match := _SHAPE.fullmatch(text)):
            raise ValueError(f"not an LSN: {text!r}")
        return cls((int(match[1], 16) << 32) + int(match[2], 16))

    @classmethod
    def of_segment(cls, name: str, size: int) -> Self:
        """Return the position at which the WAL segment with this file name begins.

        >>> str(Lsn.of_segment("000000010000000100000002.partial", 2**24))
        '1/2000000'
        """
        return cls((int(name[8:16], 16) << 32) + int(name[16:24], 16) * size)

    def segment(self, timeline: int, size: int) -> str:
        """Return the name of the WAL segment that contains this position.

        >>> Lsn.parse("1/2000028").segment(1, 2**24)
        '000000010000000100000002'
        """
        number, per_log = self.position // size, 2**32 // size
        return f"{timeline:08X}{number // per_log:08X}{number % per_log:08X}"

    def __sub__(self, other: Lsn) -> int:
        return self.position - other.position

    def __str__(self) -> str:
        return f"{self.position >> 32:X}/{self.position & 0xFFFFFFFF:X}"
