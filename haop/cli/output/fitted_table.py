"""Chooses the columns of a table that fit the terminal, the most important first. rich measures and draws it."""

import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from rich import box
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.table import Table
from rich.text import Text

from haop.cli.screen import screen_width
from haop.model.wrapping import unbreakable_spans

_WRAPPED_WIDTH = 24  # a column of sentences is readable from that width on


@dataclass(frozen=True, slots=True)
class Column:
    """A heading, and how its cells are shown."""

    heading: str
    numeric: bool = False
    wraps: bool = False  # sentences, over several lines; other cells stay on one line
    drop_order: int = 0  # on a narrow terminal column 1 is dropped first, then 2, ...; 0 never


@dataclass
class FittedTable:
    """A table whose columns depend on the width that it is drawn at."""

    columns: Sequence[Column]
    rows: list[tuple[str | Text, ...]] = field(default_factory=list)

    def add_row(self, *cells: str | Text) -> None:
        """Add a row: one cell for each column."""
        self.rows.append(cells)

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Draw the first layout that fits: sentences wrap first, then headings, and then columns are dropped."""
        shown, is_on_screen = [*range(len(self.columns))], bool(screen_width(console.file))
        sentences = {
            index: max(_WRAPPED_WIDTH, self._widest_word(index) if is_on_screen else 0)
            for index in shown
            if self.columns[index].wraps
        }
        layouts = [(shown, {}, " "), (shown, sentences, " "), (shown, sentences, "\n")]
        for dropped in sorted(shown, key=lambda index: self.columns[index].drop_order):
            if self.columns[dropped].drop_order:
                shown = [index for index in shown if index != dropped]
                layouts.append((shown, sentences, "\n"))
        for layout in layouts:
            table = self._table(*layout)
            if console.measure(table, options=options.update_width(sys.maxsize)).maximum <= options.max_width:
                table.expand = any(column.ratio for column in table.columns)
                return [table]
        if is_on_screen:
            return self._stacked(shown)
        for column in table.columns:
            column.no_wrap, column.width = False, None
        return [table]

    def _table(self, shown: Sequence[int], least_widths: Mapping[int, int], heading_gap: str) -> Table:
        """Return a table in which only the columns with a least width wrap. They share the room if it expands."""
        table = Table(box=box.SIMPLE_HEAD, pad_edge=False, padding=(0, 1, 0, 0))
        for index in shown:
            wraps = index in least_widths and any(cell_len(str(row[index])) > least_widths[index] for row in self.rows)
            table.add_column(
                self.columns[index].heading.replace(" ", heading_gap),
                justify="right" if self.columns[index].numeric else "left",
                overflow="fold",
                no_wrap=not wraps,
                width=least_widths[index] if wraps else None,
                ratio=1 if wraps else None,
            )
        for row in self.rows:
            table.add_row(*(row[index] for index in shown))
        return table

    def _widest_word(self, index: int) -> int:
        """Return the width of a column's widest word; a command counts as one word."""
        lines = [line for row in self.rows for line in str(row[index]).splitlines()]
        return max((cell_len(line[start:end]) for line in lines for start, end in unbreakable_spans(line)), default=0)

    def _stacked(self, shown: Sequence[int]) -> Iterator[Text]:
        """Render a table whose cells would cut a command: a row's short cells on one line, its sentences below."""
        short = [index for index in shown if not self.columns[index].wraps]
        headings = tuple(Text(column.heading, "bold") for column in self.columns)
        widths = {index: max(cell_len(str(row[index])) for row in (headings, *self.rows)) for index in short}
        for row in (headings, *self.rows):
            line = Text(" ")
            for index, width in widths.items():
                padded = Text.assemble(row[index])
                padded.align("right" if self.columns[index].numeric else "left", width)
                line.append_text(padded).append("  ")
            line.rstrip()
            yield line
            for cell in (row[index] for index in shown if index not in short and row is not headings):
                yield from (Text.assemble("   ", part) for part in Text.assemble(cell).split() if part)
