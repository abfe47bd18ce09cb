"""Questions, remarks and progress on standard error: the terminal as the `Operator` of haop/system/dialogue.py."""

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

import typer

from haop.cli.output import Result, show, styled
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.core.project import Project


@dataclass(frozen=True, slots=True)
class Terminal:
    assumes_yes: bool = False

    @property
    def can_answer(self) -> bool:
        return sys.stdin.isatty()

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        from haop.cli.output.console import Steps

        return Steps().step(title)

    def remark(self, text: str, style: str = "") -> None:
        show(Result([styled(text, style, err=True)]))

    def caution(self, text: str) -> None:
        self.remark(text, "yellow")

    def warn(self, message: str, hint: str | None = None) -> None:
        from haop.cli.output.console import warn

        warn(message, hint)

    def announce(self, text: str) -> None:
        typer.echo(text, err=True)

    def tell(self, lines: Iterable[str]) -> None:
        from haop.model.text import one_line

        for line in lines:
            self.announce(f"  {one_line(line)}")

    def confirm(self, question: str, *, only_possible: bool = False) -> None:
        if self.assumes_yes:
            return
        self._require_terminal(question)
        if not (only_possible or _yes(question)):
            raise Refused("not confirmed")

    def confirm_name(self, question: str, name: str) -> None:
        if self.assumes_yes:
            return
        self._require_terminal(question)
        typed = prompt(f"{question}\nTo continue, type {name}", default="")
        if typed != name:
            raise Refused(f"not confirmed: {typed!r} is not {name!r}; nothing was changed")

    def confirm_in_person(self, question: str) -> None:
        if not self.can_answer:
            raise Refused(question, hint="repeat it in a terminal: this needs a person's answer")
        Terminal().confirm(question)

    def agrees(self, question: str) -> bool:
        return self.assumes_yes or _yes(question, default=True)

    def allows(self, question: str) -> bool:
        """Ask a question, and return whether the operator agrees. The default is no, also without a terminal."""
        return self.assumes_yes or (self.can_answer and _yes(question))

    def prompt(self, question: str) -> str:
        return prompt(question, default=None)

    def consent(self, plan: Sequence[str]) -> bool:
        if self.can_answer and not self.assumes_yes:
            self.tell(plan)
        else:
            for line in plan:
                self.remark(f"  {line}")
        return self.allows("Do it now?")

    def _require_terminal(self, question: str) -> None:
        if not self.can_answer:
            raise Refused(f"{question} Cannot ask: standard input is not a terminal.", hint="to confirm: --yes")


def prompt(question: str, default: str | None) -> str:
    """Ask a question, and return the text that the operator types. No lock is held meanwhile."""
    from haop.core.cluster import command_lock

    typed = command_lock.ask(lambda: typer.prompt(question, default=default, show_default=bool(default), err=True))
    return str(typed).strip()


def ask_optional(question: str, *, is_secret: bool = False) -> str:
    """Ask a question that Enter declines, and return the text that the operator types. No lock is held meanwhile."""
    from haop.core.cluster import command_lock

    ask = partial(typer.prompt, question, default="", show_default=False, hide_input=is_secret, err=True)
    return str(command_lock.ask(ask)).strip()


def is_on_terminal() -> bool:
    """Return whether an operator sees the questions, and can answer them."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def _yes(question: str, *, default: bool = False) -> bool:
    from haop.core.cluster import command_lock

    return command_lock.ask(lambda: typer.confirm(question, default=default, err=True))


def warn_of_variables(project: Project) -> None:
    """Warn of `${NAME}` in `.env`, before a command makes that text a password or sends a message to it."""
    for finding in project.unexpanded_variables():
        Terminal().warn(finding.message, finding.hint)


@contextmanager
def warning_if_interrupted(project: Project) -> Iterator[None]:
    """Warn of an unrepaired fault after the block, with -q too: the operator must know that the cluster is broken."""
    from haop.core.project import intent

    try:
        yield
    finally:
        if record := intent.read(project):
            typer.secho(f"\ninterrupted: {record.summary}; repair the cluster: {record.remedy}", fg="yellow", err=True)
