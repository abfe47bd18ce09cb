"""Renders a screen as a terminal of some width shows it."""

from rich.console import Console, RenderableType


def rendered(width: int, what: RenderableType) -> str:
    console = Console(width=width, highlight=False, color_system=None)
    with console.capture() as capture:
        console.print(what)
    text = capture.get()
    assert "…" not in text, text
    assert max(map(len, text.splitlines())) <= width, text
    return text
