"""Runs commands on a terminal of a known width, and checks what they show."""

import io
import os
import pty
import re
import select
import signal
import subprocess
import termios
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

_CODES = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
_PROMPT = re.compile(r"(?:[\])]|type\s+\S+): \Z")
# What may be wider than the screen: a single word or key, a command, a connection string.
_WHOLE = re.compile(r" *(?:(?:\w+ = )?\S+|[(`]?(?:haop|docker|sudo|host=\S+|[A-Z]{4,} [A-Z]+) (?:(?![;,] [a-z]+ ).)*)")


@contextmanager
def _opened(width: int) -> Iterator[tuple[int, int]]:
    ours, theirs = pty.openpty()
    try:
        termios.tcsetwinsize(theirs, (50, width))
        yield ours, theirs
    finally:
        os.close(ours)
        os.close(theirs)


@contextmanager
def stream(width: int = 80) -> Iterator[io.StringIO]:
    """A stream that has the size of a terminal, and keeps what is written to it."""
    with _opened(width) as (_, theirs):

        class Screen(io.StringIO):
            def fileno(self) -> int:
                return theirs

        yield Screen()


def run(
    command: str,
    folder: Path,
    environment: Mapping[str, str] = os.environ,
    *,
    answers: Mapping[str, str | Callable[[], str]] | None = None,
    code: int = 0,
    width: int = 80,
) -> str:
    """Run a line of the shell, assert its exit code, and return the text without colours.

    `answers` has the reply to each question, or a function for it, by some of its words; any other question fails.
    """
    variables = {name: value for name, value in environment.items() if name not in {"COLUMNS", "LINES"}}
    variables |= {"TERM": "xterm", "PAGER": "cat"}
    argv = ("setsid", "--ctty", "--wait", "bash", "-c", command)
    printed, answered, deadline = b"", 0, time.monotonic() + 540
    with (
        _opened(width) as (ours, theirs),
        subprocess.Popen(argv, cwd=folder, env=variables, stdin=theirs, stdout=theirs, stderr=theirs) as shell,
    ):
        try:
            while True:
                has_ended = shell.poll() is not None
                assert time.monotonic() < deadline, f"{command} does not end:\n{_text(printed)}"
                if select.select([ours], [], [], 0.05)[0]:
                    printed += os.read(ours, 65536)
                elif has_ended:
                    break
                elif _PROMPT.search(asked := _text(printed[answered:])):
                    question = " ".join(asked.split())[-300:]
                    replies = [reply for words, reply in (answers or {}).items() if words in question]
                    assert replies, f"{command} asks an unexpected question:\n{asked}"
                    os.write(ours, f"{replies[0]() if callable(replies[0]) else replies[0]}\n".encode())
                    answered = len(printed)
        finally:
            if shell.poll() is None:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)
    assert shell.returncode == code, f"{command} exits {shell.returncode}:\n{_text(printed)}"
    return _text(printed)


def _text(printed: bytes) -> str:
    """Each frame of a spinner becomes a line."""
    return re.sub(r"\r+\n?", "\n", _CODES.sub("", printed.decode(errors="replace")))


def too_wide(text: str, width: int = 80) -> list[str]:
    """The lines that the terminal would break although they have a place for a line break."""
    return [line for line in text.splitlines() if len(line.rstrip()) > width and not _WHOLE.fullmatch(line)]


def assert_fits(text: str, width: int = 80) -> None:
    assert not too_wide(text, width), text
    assert "…" not in text.replace(", …", ""), text  # after a comma it stands for the rest of a list
