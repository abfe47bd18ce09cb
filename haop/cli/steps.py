"""Progress: each step with the time it took."""

import itertools
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress

from rich.console import Console
from rich.live import Live
from rich.spinner import Spinner
from rich.text import Text

from haop.cli.console import ERR
from haop.system.waiting import meanwhile


class Steps:
    """Shows each step and its duration: live on a terminal; elsewhere when it ends, and every ten seconds."""

    def __init__(
        self, console: Console = ERR, monotonic: Callable[[], float] = time.monotonic, *, every: float = 10.0
    ) -> None:
        self._console = console
        self._monotonic = monotonic
        self._every = every

    @contextmanager
    def step(self, title: str) -> Iterator[Callable[[str], None]]:
        """Show a step."""
        begun, live = self._monotonic(), self._console.is_interactive
        done, failed = ("✓", "✗") if live else ("ok", "failed")
        details: deque[str] = deque(maxlen=1)
        try:
            with self._spinner(title, begun, details) if live else self._reminder(title, begun, details):
                yield details.append
        except BaseException:
            self._print(failed, "red", title, begun)
            raise
        self._print(done, "green", title, begun)

    def _spinner(self, title: str, begun: float, details: deque[str]) -> Live:
        spinner = Spinner("dots", text=title)

        def tick() -> Spinner:
            """The text wraps instead of being cut: a cut number would be a wrong number."""
            seconds = self._monotonic() - begun
            detail = f"  {details[0]}" if details else ""
            spinner.update(text=Text.assemble(title, (f"  {seconds:.1f} s{detail}", "dim") if seconds > 1 else ""))
            return spinner

        return Live(console=self._console, transient=True, refresh_per_second=12, get_renderable=tick)

    def _reminder(self, title: str, begun: float, details: deque[str]) -> AbstractContextManager[None]:
        def remind() -> None:
            self._print("...", "dim", title, begun, details[0] if details else "")

        return meanwhile(remind, itertools.repeat(self._every), name=f"progress of {title}")

    def _print(self, mark: str, style: str, title: str, begun: float, detail: str = "") -> None:
        duration = (f"{self._monotonic() - begun:.2f} s", "dim")
        line = Text.assemble((mark, style), f" {title}  ", duration, f"  {detail}" if detail else "")
        with suppress(OSError):  # a full disk below redirected output must not stop the command
            self._console.print(line, soft_wrap=not self._console.is_interactive)
