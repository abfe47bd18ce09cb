"""The width of the terminal, and text that is wrapped to fit it."""

import io
import os
import sys
from typing import IO


def screen_width(stream: IO[str] | None) -> int | None:
    """Return the columns of the terminal that a stream writes to.

    None for a file, a pipe, or a terminal without a size.
    """
    try:
        width = os.get_terminal_size(stream.fileno()).columns if stream else 0
    except OSError, ValueError:
        return None
    chosen = os.environ.get("COLUMNS", "")  # rich obeys it, too
    return (int(chosen) if width and chosen.isdecimal() else width) or None


def wrap_standard_error() -> None:
    """Wrap all that goes to standard error on a terminal: also the questions and usage errors that typer prints.

    Standard output is not treated so, because it also carries documents, such as JSON and connection strings.
    """
    if screen_width(sys.stderr):
        raw = io.FileIO(sys.stderr.fileno(), "w", closefd=False)
        sys.stderr = _WrappingStream(
            io.BufferedWriter(raw), sys.stderr.encoding, sys.stderr.errors, line_buffering=True
        )


def wrapped_for(stream: IO[str], text: str) -> str:
    """Return the text in lines that fit the stream's terminal; unchanged if it has none."""
    from haop.model.wrapping import wrap

    return wrap(text, width) if (width := screen_width(stream)) else text


class _WrappingStream(io.TextIOWrapper):
    def write(self, text: str) -> int:
        # typer writes empty bytes to tell a binary stream from a text stream, and expects this stream's TypeError.
        # A text with escape codes comes from rich, and is wrapped already.
        super().write(wrapped_for(self, text) if text and "\x1b" not in text else text)
        return len(text)
