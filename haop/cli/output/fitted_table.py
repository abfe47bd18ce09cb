"""Tables that fit the terminal: the least important columns are dropped first, no cell is cut."""

from collections.abc import Iterator, Sequence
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
        """Draw the table for rich: multi-word headings are wrapped first, then columns are dropped."""
        shown = list(range(len(self.columns)))
        on_screen = bool(screen_width(console.file))
        least = [self._widest_word(index) if on_screen else 0 for index in shown]
        wrap_headings = self._width(shown, least, wrap_headings=False) > options.max_width
        for index in sorted((i for i in shown if self.columns[i].drop_order), key=lambda i: self.columns[i].drop_order):
            if self._width(shown, least, wrap_headings=wrap_headings) <= options.max_width:
                break
            shown.remove(index)
        spare = options.max_width - self._width(shown, least, wrap_headings=wrap_headings)
        if on_screen and spare < 0:
            yield from self._stacked(shown)
            return
        table = self._table(shown, wrap_headings=wrap_headings, fits=spare >= 0)
        if on_screen:  # rich would share the room evenly, whatever the longest word of a column
            wrapping = [index for index in shown if self.columns[index].wraps]
            for index in wrapping:
                longest = self._longest(index, wrap_headings=wrap_headings)
                width = max(least[index], _WRAPPED_WIDTH) + spare // len(wrapping)
                table.columns[shown.index(index)].width = min(longest, width)
        yield table

    def _heading(self, index: int, *, wrap_headings: bool) -> str:
        heading = self.columns[index].heading
        return heading.replace(" ", "\n") if wrap_headings else heading

    def _longest(self, index: int, *, wrap_headings: bool) -> int:
        cells = [self._heading(index, wrap_headings=wrap_headings), *(str(row[index]) for row in self.rows)]
        return max(cell_len(line) for cell in cells for line in cell.splitlines() or [""])

    def _widest_word(self, index: int) -> int:
        """Return the width of a column's widest word; a command counts as one word."""
        lines = [line for row in self.rows for line in str(row[index]).splitlines()]
        return max((cell_len(line[start:end]) for line in lines for start, end in unbreakable_spans(line)), default=0)

    def _stacked(self, shown: Sequence[int]) -> Iterator[Text]:
        """Render a table that cannot fit: the short cells of a row on one line, and its sentences below them."""
        short = {index: self._longest(index, wrap_headings=False) for index in shown if not self.columns[index].wraps}

        def line(cells: Sequence[str | Text]) -> Text:
            text = Text(" ")
            for index, width in short.items():
                padding = " " * (width - cell_len(str(cells[index])))
                cell = (padding, cells[index]) if self.columns[index].numeric else (cells[index], padding)
                text.append_text(Text.assemble(*cell, "  "))
            text.rstrip()
            return text

        yield line([Text(column.heading, "bold") for column in self.columns])
        for row in self.rows:
            yield line(row)
            for cell in (row[index] for index in shown if index not in short):
                yield from (Text.assemble("   ", part) for part in Text.assemble(cell).split() if part)

    def _width(self, shown: Sequence[int], least: Sequence[int], *, wrap_headings: bool) -> int:
        def width(index: int) -> int:
            longest = self._longest(index, wrap_headings=wrap_headings)
            return min(longest, max(least[index], _WRAPPED_WIDTH)) if self.columns[index].wraps else longest

        return sum(width(index) + 2 for index in shown) + 1  # padding and separator of each column; left margin

    def _table(self, shown: Sequence[int], *, wrap_headings: bool, fits: bool) -> Table:
        table = Table(box=box.SIMPLE_HEAD, pad_edge=False, padding=(0, 1, 0, 0))
        for index in shown:
            column = self.columns[index]
            table.add_column(
                self._heading(index, wrap_headings=wrap_headings),
                justify="right" if column.numeric else "left",
                overflow="fold",
                no_wrap=fits and not column.wraps,
            )
        for row in self.rows:
            table.add_row(*(row[index] for index in shown))
        return table
