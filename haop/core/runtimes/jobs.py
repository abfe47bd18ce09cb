"""Reads the output of a job: a script that a runtime runs on a node's disk.

A line begins with a word that names its content. `problem` and `detail` give the reason of a failure.
"""

from collections.abc import Iterator

from haop.errors import HaopError
from haop.model.text import one_line, shortened


class StepFailed(HaopError):
    """A step has found a problem with the data or the programs."""


class RestoreFailed(StepFailed):
    """`pg_restore` has failed, by itself or as a part of `pg_upgrade`."""


class RunningJob:
    """The output of a job. The job goes on while its output is not read."""

    def __init__(self, output: Iterator[bytes]) -> None:
        self._lines = _lines(output)

    def until(self, word: str | None = None) -> list[str]:
        """Wait for the line `word`, or for the job's end, and return the lines before it.

        Raises:
            StepFailed: with the step's reason.
            HaopError: the step failed without one.
        """
        lines: list[str] = []
        try:
            for line in self._lines:
                if line == word:
                    return lines
                lines += [] if line == "." else [line]
        except HaopError:
            if problems := values(lines, "problem"):
                details = " / ".join(" ".join(line.split()) for line in values(lines, "detail"))
                message = f"{problems[0]}: {shortened(one_line(details), 1500)}" if details else problems[0]
                kind = RestoreFailed if "pg_restore: error" in details else StepFailed
                raise kind(message) from None
            raise
        if word:
            raise HaopError(f"a step of the upgrade ended before it said {word!r}")
        return lines


def values(lines: list[str], word: str) -> list[str]:
    """Return the rest of each line that begins with the word."""
    return [line.removeprefix(f"{word} ") for line in lines if line.startswith(f"{word} ")]


def _lines(output: Iterator[bytes]) -> Iterator[str]:
    rest = b""
    for chunk in output:
        *complete, rest = (rest + chunk).split(b"\n")
        yield from (line.decode(errors="replace") for line in complete)
