"""Decodes text that users have saved: UTF-8 with or without a byte order mark, or UTF-16, as PowerShell writes it."""

import json


def encoding_of(content: bytes) -> str:
    r"""Return the codec that reads a file, and writes it again with its byte order mark.

    The standard library's rule for JSON fits any file that has such a mark, or begins with ASCII.

    >>> encoding_of(b"a = 1"), encoding_of(b"\xef\xbb\xbfa = 1"), encoding_of(b"\xff\xfea\0")
    ('utf-8', 'utf-8-sig', 'utf-16')
    """
    return json.detect_encoding(content)


def decode(content: bytes, errors: str = "strict") -> str:
    """Return the text of a file without its byte order mark. No other encoding is guessed: a password would change.

    Raises:
        UnicodeError: names the line that cannot be decoded.
    """
    try:
        return content.decode(encoding_of(content), errors)
    except UnicodeDecodeError as error:
        line = error.object[: error.start].count(b"\n") + 1
        raise UnicodeError(f"line {line} is not valid UTF-8; save the file as plain text in UTF-8") from None
