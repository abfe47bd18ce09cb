"""Tables that fit the terminal: the least important columns are dropped first, no cell is cut."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from rich import box
from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, RenderResult
from rich.table import Table
from rich.text import Text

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
        wrap_headings = self._width(shown, wrap_headings=False) > options.max_width
        for index in sorted((i for i in shown if self.columns[i].drop_order), key=lambda i: self.columns[i].drop_order):
            if self._width(shown, wrap_headings=wrap_headings) <= options.max_width:
                break
            shown.remove(index)
        yield self._table(
            shown,
            wrap_headings=wrap_headings,
            fits=self._width(shown, wrap_headings=wrap_headings) <= options.max_width,
        )

    def _heading(self, index: int, *, wrap_headings: bool) -> str:
        heading = self.columns[index].heading
        return heading.replace(" ", "\n") if wrap_headings else heading

    def _width(self, shown: Sequence[int], *, wrap_headings: bool) -> int:
        def width(index: int) -> int:
            cells = [self._heading(index, wrap_headings=wrap_headings), *(str(row[index]) for row in self.rows)]
            longest = max(cell_len(line) for cell in cells for line in cell.splitlines() or [""])
            return min(longest, _WRAPPED_WIDTH) if self.columns[index].wraps else longest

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
