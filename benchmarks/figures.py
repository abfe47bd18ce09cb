"""The figures of README.md: benchmarks record them in figures.json, from which this module writes the tables.

Run it after a change to a label, or to figures.json: python -m benchmarks.figures
"""

import json
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

FIGURES = Path(__file__).with_suffix(".json")
PAGE = Path(__file__).with_name("README.md")
SATURATED = "HAOP_BENCH_SATURATED"  # a variable that benchmarks.load sets

Cell = float | Sequence[float] | str  # as many numbers as the format of its row has fields, or a text


class Table(NamedTuple):
    """The layout of a table. Columns and rows have the keys of figures.json."""

    corner: str
    columns: Mapping[str, str]  # headings
    rows: Mapping[str, tuple[str, str]]  # label, and the format of each cell


_SECONDS, _SHARE, _RANGE = "{:.2f} ({:.2f})", "{:,} of {:,}", "{:.1f} ({:.1f} to {:.1f})"
SIDES = {
    "haop, local processes": "haop, processes",
    "haop, Compose": "haop, Compose",
    "repmgr tuned": "repmgr",
    "pg_auto_failover aggressive": "pg_auto_failover",
    "Patroni fastest": "Patroni",
}
_FAULTS = ("switchover", "stop", "kill", "crash", "pause", "host-down", "partition", "partition-peers", "standby")
_RATE = "{:,.0f}"
TABLES = {
    "plain": Table(
        "",
        {"plain": "plain", "adopted": "adopted", "ratio": "ratio"},
        {
            "kill": ("write gap in seconds, median (slowest): SIGKILL", _SECONDS),
            "kill-large": ("the same at 5 GB under load", _SECONDS),
            "hang": ("the same: `docker pause`", _SECONDS),
            "volume": ("the same: its volume is lost", _SECONDS),
            "lost-volume": ("acknowledged writes lost with the volume", _SHARE),
            "adoption": ("write gap of `haop adopt` itself, once", "{:.1f}"),
            "read-1": ("transactions a second without TLS: reads, 1 client", _RATE),
            "read-8": ("the same: reads, 8 clients", _RATE),
            "write-8": ("the same: writes, 8 clients", _RATE),
            "read-8-tls": ("with libpq's defaults, which take haop's TLS: reads, 8 clients", _RATE),
            "write-8-tls": ("the same: writes, 8 clients", _RATE),
            "read-8-direct": ("without TLS and without the endpoint: reads, 8 clients", _RATE),
            "write-8-direct": ("the same: writes, 8 clients", _RATE),
            "idle-ten": ("idle: ten stacks together", "{:.0f} %; {:,.0f} MiB"),
        },
    ),
    "costs": Table(
        "medians",
        {"release": "0.3.0", "checkout": "this version", "ratio": "ratio"},
        {
            "page-kept": ("a page on a kept connection, of the plain container's rate", "{:.2f}"),
            "page": ("the same with a connection for each page, which is Django's default", "{:.2f}"),
            "page-no-tls": ("the same with `sslmode=disable`", "{:.2f}"),
            "idle-cpu": ("idle processor time, in plain containers", "{:.1f}"),
            "idle-memory": ("idle memory", "{:.0f} MiB"),
            "adopt": ("`haop adopt` with backups, images present", "{:.1f} s"),
            "up": ("`haop up` with nothing to do", "{:.2f} s"),
            "doctor": ("`haop doctor`", "{:.2f} s"),
            "status": ("`haop status`", "{:.2f} s"),
            "kill-local": ("write gap of a SIGKILL, of repmgr's: processes", "{:.2f}"),
            "kill-compose": ("the same: Compose", "{:.2f}"),
        },
    ),
    "failover": Table(
        "seconds: median (slowest)",
        SIDES,
        {
            "switchover": ("write gap: planned switchover", _SECONDS),
            "kill": ("write gap: SIGKILL", _SECONDS),
            "cut": ("write gap: SIGKILL, replication cut a second before", _SECONDS),
            "hang": ("write gap: processes stopped, and resumed later", _SECONDS),
            "command": ("the whole switchover command", "{:.1f} ({:.1f})"),
            "reads": ("read gap, any node: switchover, SIGKILL", _SECONDS),
            "reads-hang": ("read gap, any node: processes stopped", _SECONDS),
            "redundancy": ("a standby streams again after SIGKILL", "{:.1f} ({:.1f})"),
            "lost-kill": ("acknowledged writes lost: SIGKILL", _SHARE),
            "lost-cut": ("the same: replication cut before", _SHARE),
            "lost-hang": ("the same: acknowledged by the resumed primary", _SHARE),
            "failed": ("repetitions that failed, and are in no figure", _SHARE),
        },
    ),
    "hosts": Table(
        "seconds: median (range)",
        {"watcher": "write gap", "alone": "the same, Patroni alone", "redundancy": "every standby streams again"},
        {fault: (f"`{fault}`", _RANGE) for fault in _FAULTS},
    ),
    "lost": Table(
        "write gap in seconds: median (range)",
        {"fast": "with `fast_failover`", "plain": "Patroni alone"},
        {
            f"{fault}-{route}": (f"`{fault}`, {client}", _RANGE)
            for fault in ("host-down", "partition")
            for route, client in (("direct", "the string of `haop dsn`"), ("endpoint", "through the endpoint"))
        },
    ),
    "follower": Table(
        "",
        {"without": "for comparison", "with": "with the copy"},
        {
            "gap": ("upload gap: Gitea's own stop and start; a hand-over", "{:.1f} s and {:.1f} s"),
            "source": ("idle source, of a core: with `--no-files`; with `--files`", "{:.1f} %"),
            "machine": ("the same for both hosts and the kernel", "{:.1f} %"),
        },
    ),
    "backup": Table(
        "medians",
        {"haop": "haop", "Barman": "Barman 3.19", "pgBackRest": "pgBackRest 2.60"},
        {
            "full": ("full backup", "{:.1f} s"),
            "incremental": ("incremental backup, after 1,000 transactions", "{:.1f} s"),
            "restore": ("restore, until a server answers", "{:.1f} s"),
            "stored": ("a full backup on disk", "{:.0f} MiB"),
            "memory-full": ("peak memory of a full backup: 0.2 GB; 2 GB", "{:.0f} MiB; {:.0f} MiB"),
            "memory-restore": ("the same of a restore", "{:.0f} MiB; {:.0f} MiB"),
        },
    ),
    "changes": Table(
        "",
        {"0.2": "0.2 GB of WAL", "2": "2 GB"},
        {
            "floor": ("zstd, and `pg_waldump` to `/dev/null`", "{:.1f} s"),
            "listing": ("`haop backup changes`; its ratio to that", "{:.1f} s; {:.2f}"),
            "memory": ("peak memory: haop; the service's script", "{:.0f} MiB; {:.0f} MiB"),
            "table": ("with `--table` of a busy table", "{:.1f} s for {:,} commits"),
            "table-memory": ("peak memory with `--table`", "{:.0f} MiB; {:.0f} MiB"),
            "names": ("processor time to record the names of 500 tables once", "{:.2f} s"),
        },
    ),
}


def record(table: str, column: str, cells: Mapping[str, Cell], *, saturated: bool = False) -> None:
    """Replace figures of one column, in figures.json and in the page.

    A figure is recorded only on the kind of machine that its table describes: a saturated one, or a quiet one.
    """
    if saturated != (SATURATED in os.environ):
        return
    figures = json.loads(FIGURES.read_text())
    for row, cell in cells.items():
        if row not in TABLES[table].rows or column not in TABLES[table].columns:
            raise KeyError(f"the table {table} has no cell for {row}, {column}")
        numbers = cell if isinstance(cell, Sequence) else [cell]
        figures[table][row][column] = cell if isinstance(cell, str) else [round(each, 4) for each in numbers]
    # One line for each cell, so that a diff shows the figures that changed.
    text = re.sub(r"\[[^]]*]", lambda cell: json.dumps(json.loads(cell[0])), json.dumps(figures, indent=2))
    FIGURES.write_text(text + "\n")
    PAGE.write_text(page())


def page() -> str:
    """README.md with regenerated tables; a comment in the first cell of a table has its name.

    Of a table without figures only that comment is there.
    """
    figures = json.loads(FIGURES.read_text())
    tables = re.compile(r"^(?:\| )?<!-- (\w+) -->.*\n(?:\|.*\n)*", re.MULTILINE)
    return tables.sub(lambda found: markdown(found[1], figures[found[1]]), PAGE.read_text())


def markdown(name: str, figures: Mapping[str, Mapping[str, Sequence[float] | str]]) -> str:
    if not any(figures.values()):
        return f"<!-- {name} -->\n"
    corner, columns, rows = TABLES[name]
    lines = [[f"<!-- {name} -->{corner}", *columns.values()], ["---"] * (len(columns) + 1)]
    for row, (label, form) in rows.items():
        cells = (figures[row].get(column, "–") for column in columns)
        lines.append([label, *(cell if isinstance(cell, str) else form.format(*cell) for cell in cells)])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


if __name__ == "__main__":
    PAGE.write_text(page())
