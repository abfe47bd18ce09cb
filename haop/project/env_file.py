"""The text of `.env`."""

import io

from dotenv.parser import parse_stream


def assignments(text: str) -> dict[str, str]:
    """By key, as they are written; a private key has several lines."""
    return {line.key: line.original.string.strip() for line in parse_stream(io.StringIO(text)) if line.key}
