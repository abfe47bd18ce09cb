"""The figures of both READMEs: benchmarks record them in figures.json, from which this module writes the tables.

Run it after a change to a label, or to figures.json: python -m benchmarks.figures
"""

import json
import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

FIGURES = Path(__file__).with_suffix(".json")
PAGE = Path(__file__).with_name("README.md")
FRONT_PAGE = Path(__file__).parents[1] / "README.md"

Cell = float | Sequence[float] | str  # the numbers for the format of its row, or a text


class Table(NamedTuple):
    """The layout of a table. Columns and rows have the keys of figures.json."""

    corner: str
    columns: Mapping[str, str]  # headings
    rows: Mapping[str, tuple[str, str | Sequence[str]]]  # label, and the format of all cells or of each
    unshown: Collection[str] = ()  # recorded rows that another table also has, or that only concern a goal


_SECONDS, _SHARE, _RANGE = "{:.2f} ({:.2f})", "{:,} of {:,}", "{:.1f} ({:.1f} to {:.1f})"
_INTERVAL = "{:.2f} ({:.2f} to {:.2f})"
_BESIDE_RESTIC = "{:.1f} s; {:.1f} s"
SIDES = {
    "haop, local processes": "haop, processes",
    "haop, Compose": "haop, Compose",
    "repmgr tuned": "repmgr",
    "pg_auto_failover aggressive": "pg_auto_failover",
    "Patroni fastest": "Patroni",
}
_OUTAGE, _OUTAGES = "{0:.1f}; {1:,}", "{0:.2f} ({2:.2f} to {3:.2f}); {1:,}"
_OFFSITE_LOSS = (
    "It loses 90 s of writes with the machine. After a mistake it loses nothing, unless the WAL archive has a gap."
)
# The project's README has one row for each column of "survival": its label, what it survives, the most that it can
# lose by the manual's page on guarantees, and its costs beside the measured ones.
_STEPS = {
    "plain": (
        "a plain container with a nightly dump",
        "It restarts after a crash.",
        "It loses a day of writes after a mistake, or with the machine.",
        "",
    ),
    "protected": (
        "1. `protect`",
        "You undo a mistake, and restore a lost machine from the offsite store.",
        _OFFSITE_LOSS,
        "; space for the backups",
    ),
    "one": (
        "2. `adopt`",
        "A standby also replaces a server that crashes or hangs, by itself.",
        _OFFSITE_LOSS,
        "; a second copy of the data",
    ),
    "two": (
        "3. `follow`",
        "You also replace a lost machine with one command, without a restore.",
        "It loses the commits that the standby had not received, usually a fraction of a second.",
        "; a second machine",
    ),
    "three": (
        "4. `move`",
        "The cluster also replaces a lost machine by itself.",
        "It loses no acknowledged commit: [each waits for a standby](docs/guarantees.md#what-synchronous-costs).",
        "; three machines",
    ),
}
_WITH_MEMORY = "{:.0f} s; {:.0f} MiB"
_LOOKS = ("status", "doctor", "backup", "backup list", "backup verify")
_LADDER = ("drill restore", "restore cluster", "adopt", "check", "switchover")
# The shapes of growth.py, each with its usual size and its commands.
_SHAPES = {
    "tables": ("300 tables", ("protect", *_LOOKS, "backup changes", "restore table", "undo", "restore rows", *_LADDER)),
    "databases": ("5 databases", ("protect", *_LOOKS, "backup changes", "restore table", *_LADDER)),
    "wide_rows": ("200 wide rows", ("protect", "backup changes", "undo", "restore rows", "restore table")),
    "dependents": ("100,000 dependent rows", ("protect", "backup changes", "restore rows")),
    "files": ("100,000 files", ("protect", *_LOOKS, "restore file")),
    "history": (
        "4 backups with snapshots",
        ("protect", *_LOOKS, "backup deployments", "backup changes", "restore table", "restore file", "backup prune"),
    ),
}
_COST = "{:.1f} s; {:.0f} MiB"
TABLES = {
    "survival": Table(
        "write gap in seconds; rows lost",
        {"plain": "plain", "protected": "`protect`", "one": "`adopt`", "two": "`follow`", "three": "`move`"},
        {
            "kill": ("three kills: median (range); sum", _OUTAGES),
            "hang": ("three hangs: median (range); sum", _OUTAGES),
            "restart": ("three restarts of `db`: median (range); sum", _OUTAGES),
            "drop": ("one dropped table", _OUTAGE),
            "lost": ("one lost machine", _OUTAGE),
            "page": ("rate of the page", "{:.0f} %"),
            "queries": ("rate of pgbench: reads, writes", "{:.0f} %, {:.0f} %"),
            "memory": ("idle memory, without shared memory", "{:.0f} MiB"),
        },
    ),
    "size": Table(
        "",
        {"1": "1 GB", "5": "5 GB", "10": "10 GB"},
        {
            "data": ("the databases; the share of indexes", "{:.1f} GB; {:.0f} %"),
            "stored": ("the backup on disk", "{:.2f} GB"),
            "backup": ("the first backup; peak memory", _WITH_MEMORY),
            "offsite": ("its offsite copy; peak memory", _WITH_MEMORY),
            "restore": ("write gap of the lost machine; peak memory", _WITH_MEMORY),
            "dump": ("write gap of a plain container with `pg_restore --jobs=2`", "{:.0f} s"),
            "ratio": ("haop's write gap as a share of that", "{:.2f}"),
        },
    ),
    "costs": Table(
        "medians",
        {"measured": "an adopted stack"},
        {
            "page-kept": ("rate of a page on a kept connection, as a share of the plain container's", "{:.2f}"),
            "page": ("the same with a connection for each page, which is Django's default", "{:.2f}"),
            "page-no-tls": ("the same with a connection for each page, and `sslmode=disable`", "{:.2f}"),
            "idle-cpu": ("idle processor time, as a multiple of the plain container's", "{:.1f}"),
            "idle-memory": ("idle memory", "{:.0f} MiB"),
            "adopt": ("`haop adopt` with backups, images present", "{:.1f} s"),
            "up": ("`haop up` with nothing to do", "{:.2f} s"),
            "doctor": ("`haop doctor`", "{:.2f} s"),
            "status": ("`haop status`", "{:.2f} s"),
            "kill-local": ("write gap after a SIGKILL, as a share of repmgr's: nodes as processes", "{:.2f}"),
            "kill-compose": ("the same with nodes on Compose", "{:.2f}"),
        },
        unshown=("page", "idle-memory", "kill-local", "kill-compose"),
    ),
    "protect": Table(
        "",
        {"measured": "measured"},
        {
            "page-kept": ("rate of a page on a kept connection, as a share of the plain container's", _INTERVAL),
            "page": ("the same with a connection for each page", _INTERVAL),
            "reads": ("the same for pgbench's reads", _INTERVAL),
            "writes": ("the same for pgbench's writes", _INTERVAL),
            "containers": ("idle: haop's running containers", "{:.0f}"),
            "memory": ("idle: the memory of haop's containers", "{:.0f} MiB"),
        },
        unshown=("page", "reads", "writes", "memory"),
    ),
    "idle": Table(
        "share of a core",
        {"measured": "measured"},
        {
            "added": ("all that haop adds", "{:.2f} %"),
            "db": ("in the database's container, beyond the plain container", "{:.2f} %"),
            "guard": ("the guard, with the alerts", "{:.2f} %"),
            "backup": ("the backup service", "{:.2f} %"),
            "offsite": ("the offsite service", "{:.2f} %"),
        },
    ),
    "retention": Table(
        "after 120 days",
        {"measured": "measured"},
        {
            "backups": ("full backups", "{:.0f}"),
            "period": ("days in which any moment can be restored", "{:.0f}"),
            "repository": ("the repository, with the WAL", "{:.0f} MiB"),
            "uploaded": ("uploaded in the last week", "{:.0f} MiB"),
            "full": ("the newest backup", "{:.0f} MiB"),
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
            "lost-cut": ("acknowledged writes lost: SIGKILL, replication cut before", _SHARE),
            "lost-hang": ("acknowledged writes lost: processes stopped, and resumed later", _SHARE),
            "failed": ("repetitions that failed, and are in no figure", _SHARE),
        },
    ),
    "lost": Table(
        "",
        {"fast": "with `fast_failover`"},
        {
            "direct": ("write gap in seconds, median (range): the string of `haop dsn`", _RANGE),
            "endpoint": ("the same through the endpoint", _RANGE),
            "lost": ("acknowledged writes lost", "{:,}"),
        },
    ),
    "follower": Table(
        "",
        {"without": "for comparison", "with": "with the follower's file sync"},
        {
            "gap": ("upload gap: Gitea's own stop and start; a hand-over", "{:.1f} s and {:.1f} s"),
            "source": ("idle source, as a share of a core: with `--no-files`; with `--files`", "{:.1f} %"),
            "machine": ("the same for both hosts and the kernel", "{:.1f} %"),
        },
    ),
    "backup": Table(
        "medians",
        {"haop": "haop", "Barman": "Barman 3.19", "pgBackRest": "pgBackRest 2.60"},
        {
            "full": ("full backup", "{:.1f} s"),
            "restore": ("restore, until a server answers", "{:.1f} s"),
            "stored": ("a full backup on disk", "{:.0f} MiB"),
            "memory-full": ("peak memory of a full backup: 0.2 GB; 2 GB", "{:.0f} MiB; {:.0f} MiB"),
            "memory-restore": ("peak memory of a restore: 0.2 GB; 2 GB", "{:.0f} MiB; {:.0f} MiB"),
        },
    ),
    "files": Table(
        "",
        {"10000": "10,000 files", "100000": "100,000 files"},
        {
            "first": ("first snapshot: haop; plain restic", _BESIDE_RESTIC),
            "unchanged": ("snapshot of unchanged files, in the same order", _BESIDE_RESTIC),
            "restore": ("restore, in the same order", _BESIDE_RESTIC),
            "containers": ("haop's containers: before a scheduled snapshot; after it", "{:.0f}; {:.0f}"),
            "processes": ("the guard's processes: before; after", "{:.0f}; {:.0f}"),
            "memory": ("RSS of the guard's processes: before; after", "{:.0f} MiB; {:.0f} MiB"),
        },
    ),
    "idle_files": Table(
        "in an hour",
        {"few": "10 files", "many": "100,000 files", "busy": "a new file each minute"},
        {
            "requests": ("requests to the store", "{:.0f}"),
            "of_files": ("of those, for the files", "{:.0f}"),
            "seconds": ("processor time", "{:.0f} s"),
            "jobs": ("of that, in temporary containers", "{:.1f} s"),
            "containers": ("temporary containers", "{:.0f}"),
        },
    ),
    "deployment": Table(
        "",
        {"protect": "protected", "adopt": "adopted"},
        {"down": ("the application is down", "{:.1f} s"), "whole": ("the whole command", "{:.0f} s")},
    ),
    "changes": Table(
        "",
        {"0.2": "0.2 GB of WAL", "2": "2 GB"},
        {
            "floor": ("zstd, and `pg_waldump` to `/dev/null`", "{:.1f} s"),
            "listing": ("`haop backup changes`; its ratio to the first row", "{:.1f} s; {:.2f}"),
            "memory": ("peak memory: haop; the service's script", "{:.0f} MiB; {:.0f} MiB"),
            "table": ("with `--table` of a busy table", "{:.1f} s for {:,} commits"),
            "table-memory": ("peak memory with `--table`", "{:.0f} MiB; {:.0f} MiB"),
            "names": ("processor time to record the names of 500 tables once", "{:.2f} s"),
        },
    ),
    "undo": Table(
        "",
        {"100000": "100,000 rows", "1000000": "1,000,000"},
        {
            "mistake": ("the mistaken `UPDATE` itself", "{:.1f} s"),
            "restore": ("restore of the table", "{:.1f} s"),
            "move back": ("the file that moves the restored table back", "{:.1f} s"),
            "undo": ("`haop undo`", "{:.1f} s"),
            "file": ("the file of the undo", "{:.1f} s"),
            "commands": ("ratio: command against command", "{:.2f}"),
            "with files": ("ratio: both with their files", "{:.2f}"),
            "with one file": ("ratio: undo with its file against the restore command alone", "{:.2f}"),
            "memory": ("peak memory of `haop undo`", "{:.0f} MiB"),
        },
        unshown=("with files", "with one file"),
    ),
    "rows": Table(
        "",
        {"100000": "100,000 rows", "1000000": "1,000,000"},
        {
            "table": ("`haop restore table` of the customers", "{:.1f} s"),
            "target": ("`haop restore rows` with a target", "{:.1f} s"),
            "no target": ("`haop restore rows` without one", "{:.1f} s"),
            "target ratio": ("ratio with a target", "{:.2f}"),
            "no target ratio": ("ratio without one", "{:.2f}"),
            "disk": ("WAL and data that `haop restore rows` adds on the primary", "{:.1f} MiB"),
            "memory": ("peak memory of `haop restore rows`", "{:.0f} MiB"),
        },
    ),
    "inventory": Table(
        "",
        {"measured": "measured"},
        {
            "status": ("`haop status` of one stack", "{:.2f} s"),
            "healthy": ("`haop list` of ten healthy stacks; as a multiple of that status", "{:.2f} s; {:.1f}"),
            "frozen": ("`haop list` while one of them is frozen", "{:.2f} s"),
            "limit": ("its target: at most three times the status, and one timeout", "{:.2f} s"),
            "columns": ("the widest line on a terminal of 80 columns", "{:.0f}"),
        },
        unshown=("limit", "columns"),
    ),
    "whole_machine": Table(
        "",
        {"measured": "ten stacks"},
        {
            "memory": ("idle memory that haop adds", "{:.0f} MiB"),
            "processor": ("idle processor time that haop adds in an hour", "{:.0f} s"),
            "networks": ("networks that haop adds", "{:.0f}"),
            "list": ("`haop list`; one `haop status`; their ratio", "{:.2f} s; {:.2f} s; {:.1f}"),
            "restore": ("the restore; the sum of ten with `--only`; their ratio", "{:.0f} s; {:.0f} s; {:.2f}"),
        },
    ),
    "one_table": Table(
        "",
        {"measured": "measured"},
        {
            "seconds": ("`haop restore table`", "{:.1f} s"),
            "disk": ("peak of the disk space that it takes", "{:,.0f} MB"),
        },
    ),
    "growth": Table(
        "usual size: command",
        {"usual": "usual", "large": "ten times that", "growth": "ratios"},
        {
            f"{shape}: {command}": (f"{size}: `{command}`", (_COST, _COST, "{:.1f}; {:.1f}"))
            for shape, (size, commands) in _SHAPES.items()
            for command in commands
        },
        unshown=("history: protect",),  # It runs before there is a history.
    ),
}


def record(table: str, column: str, cells: Mapping[str, Cell]) -> None:
    """Replace figures of one column, in figures.json and in the pages."""
    figures = json.loads(FIGURES.read_text())
    for row, cell in cells.items():
        if row not in TABLES[table].rows or column not in TABLES[table].columns:
            raise KeyError(f"the table {table} has no cell for {row}, {column}")
        numbers = cell if isinstance(cell, Sequence) else [cell]
        figures.setdefault(table, {}).setdefault(row, {})[column] = (
            cell if isinstance(cell, str) else [round(each, 4) for each in numbers]
        )
    # One line for each cell, so that a diff shows the figures that changed.
    text = re.sub(r"\[[^]]*]", lambda cell: json.dumps(json.loads(cell[0])), json.dumps(figures, indent=2))
    FIGURES.write_text(text + "\n")
    write_pages()


def write_pages() -> None:
    for path, text in pages().items():
        path.write_text(text)


def read() -> dict[str, Any]:
    """Return the recorded figures by table."""
    recorded: dict[str, Any] = json.loads(FIGURES.read_text())
    return recorded


def pages() -> dict[Path, str]:
    """Both pages with regenerated tables; a comment in the first cell of a table has its name."""
    figures = read()
    tables = re.compile(r"^\| <!-- (\w+) -->.*\n(?:\|.*\n)*", re.MULTILINE)

    def table(found: re.Match[str]) -> str:
        return markdown(found[1], TABLES[found[1]], figures[found[1]])

    return {
        PAGE: tables.sub(table, PAGE.read_text()),
        FRONT_PAGE: tables.sub(lambda _: _steps(figures["survival"]), FRONT_PAGE.read_text()),
    }


def _steps(survival: Mapping[str, Mapping[str, Sequence[float]]]) -> str:
    lines = [("<!-- survival -->step", "what it survives", "the most that it can lose", "what it costs"), ("---",) * 4]
    for column, (label, survives, loses, more) in _STEPS.items():
        costs = f"{survival['memory'][column][0]:.0f} MiB; {survival['page'][column][0]:.0f} % of the speed{more}"
        lines.append((label, survives, loses, costs))
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def markdown(name: str, layout: Table, figures: Mapping[str, Mapping[str, Sequence[float] | str]]) -> str:
    corner, columns, rows, unshown = layout
    lines = [[f"<!-- {name} -->{corner}", *columns.values()], ["---"] * (len(columns) + 1)]
    for row, (label, form) in rows.items():
        if row in unshown:
            continue
        forms = [form] * len(columns) if isinstance(form, str) else form
        cells = zip((figures[row].get(column, "–") for column in columns), forms, strict=True)
        lines.append([label, *(cell if isinstance(cell, str) else each.format(*cell) for cell, each in cells)])
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


if __name__ == "__main__":
    write_pages()
