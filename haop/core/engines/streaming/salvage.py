"""Salvage: before a promotion, the standby replays the WAL of the dead primary that it lacks.

The end of the dead primary's WAL is found first: it is the exact position to wait for. If the standby has it already,
there is nothing to replay. Only fenced nodes are read: their WAL no longer changes.
"""

from collections.abc import Generator, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from haop.clients.postgres import control, observe, replication
from haop.clients.postgres.connection import BoundedConnection
from haop.clients.postgres.replication import StandbyPosition
from haop.clients.postgres.wal import Source, UnreadableWalError, Wal, WalLayout
from haop.core.engines.base import Salvage
from haop.core.runtimes.base import Files
from haop.errors import HaopError
from haop.model.history import History
from haop.model.lsn import Lsn
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

_WAL = PurePosixPath("pg_wal")
# A WAL receiver writes what is in its socket within a few milliseconds.
_RECEIVING_SECONDS = 0.25
# Replay is stuck after this time: no disk takes so long for one segment.
_STUCK_SECONDS = 15.0
# After this time without progress, check whether the WAL is damaged at that position.
_STALLED_SECONDS = 0.5
_REPLAY_SECONDS = 3600.0


class _UnreadableError(HaopError):
    """The WAL of the dead primary cannot be used; `node` is the node that has it."""

    def __init__(self, message: str, *, node: str | None) -> None:
        super().__init__(message)
        self.node = node


def salvage_wal(
    data: Files,
    dead: Sequence[str],
    standby: str,
    connection: BoundedConnection,
    highest: int = 0,
    *,
    replay: bool = True,
) -> Salvage:
    """Make a standby replay the WAL of the last primary that it lacks.

    Args:
        data: of all nodes.
        dead: fenced nodes with a primary's data; those on earlier timelines are ignored.
        standby: the node that will be promoted.
        connection: to the standby.
        highest: the highest timeline of all promotions.
        replay: if false, only find out what the standby lacks.

    Returns:
        What was replayed, and what is missing. It raises only if the standby does not answer. Then the standby may
        still have borrowed WAL files; see `Members.clean_up_promotion`.
    """
    began = SYSTEM_CLOCK.monotonic()
    at = replication.standby_position(connection)
    result = Salvage(node=None, standby=standby, begin=at.received, end=None, reached=at.received, seconds=0.0)
    try:
        node, timeline, unreadable = _last_primary(data, dead, at, highest)
        result = replace(result, node=node)
        layout = _layout(data, node, timeline, at)
        wal = Wal(_source(data, node), layout)
        end = wal.end(at.received)
        at = _await_receiver(connection, at, end)
        result = replace(result, begin=at.received, end=end, reached=max(at.received, min(at.replayed, end)))
        if end > at.received and not replay:
            result = replace(result, trouble="salvage is off in haop.toml")
        elif end > at.received:
            files = [*_histories(at.timeline, timeline), *layout.names(at.received, end)]
            borrowed = data.share_files(node, [_WAL / name for name in files], standby)
            with replication.restoring_from(connection, borrowed):
                result = _await_replay(connection, result, at.replayed, end, wal)
                if (
                    not result.trouble
                ):  # the standby has kept the files; its promotion would copy the last one twice more
                    replication.override_setting(connection, "restore_command", "")
        if unreadable and not result.trouble:
            result = replace(result, end=None, trouble=f"another node may have been the last primary: {unreadable}")
    except (HaopError, OSError) as error:
        node_of_wal = error.node if isinstance(error, _UnreadableError) else result.node
        is_damaged = isinstance(error, UnreadableWalError)
        result = replace(result, node=node_of_wal, trouble=_reason(error), damaged=is_damaged)
    return replace(result, seconds=SYSTEM_CLOCK.monotonic() - began)


def history_on_disk(data: Files, name: str, highest: int) -> History:
    """Return the timeline of a stopped primary, up to its first position.

    Raises:
        HaopError: its control file cannot be read.
    """
    timeline = _newest_timeline(data, name, control.parse(data.read(name, control.PATH) or b"").timeline, highest)
    content = data.read(name, _WAL / f"{timeline:08X}.history") if timeline > 1 else None
    history = History(timeline, Lsn(0), observe.parse_timeline_history((content or b"").decode(errors="replace")))
    return replace(history, end=history.begin)


def _reason(error: HaopError | OSError) -> str:
    return error.message if isinstance(error, HaopError) else f"{error.filename}: {error.strerror}"


def _await_receiver(connection: BoundedConnection, at: StandbyPosition, end: Lsn) -> StandbyPosition:
    """Return the standby's position once its WAL receiver has written everything that had arrived."""
    since = SYSTEM_CLOCK.monotonic()
    while at.received < end and at.receiving and SYSTEM_CLOCK.monotonic() - since < _RECEIVING_SECONDS:
        SYSTEM_CLOCK.sleep(0.005)
        before, at = at, replication.standby_position(connection)
        if at.received > before.received:
            since = SYSTEM_CLOCK.monotonic()
    return at


def _await_replay(connection: BoundedConnection, result: Salvage, reached: Lsn, end: Lsn, wal: Wal) -> Salvage:
    """Wait until the standby has replayed up to `end`, or is stuck, or the WAL turns out to be damaged.

    Meanwhile, paused replay is resumed, and any delay or blocking session is removed.
    """
    since, is_checked = SYSTEM_CLOCK.monotonic(), False
    damaged_at: Lsn | None = None

    def is_done() -> bool:
        nonlocal reached, since, is_checked, damaged_at
        replication.unblock_replay(connection)
        now, stalled_seconds = replication.standby_position(connection).replayed, SYSTEM_CLOCK.monotonic() - since
        if now > reached:
            reached, since, is_checked = now, SYSTEM_CLOCK.monotonic(), False
        elif stalled_seconds > _STALLED_SECONDS and now >= result.begin and not is_checked:
            is_checked, damaged_at = True, None if wal.has_record_at(now) else now
        return reached >= end or damaged_at is not None or stalled_seconds > _STUCK_SECONDS

    wait_until(is_done, deadline=_REPLAY_SECONDS, pause=0.005, waiting_for=f"{result.standby} to replay {end}")
    if reached >= end:
        return replace(result, reached=end)
    why = f"the WAL is damaged at {damaged_at}" if damaged_at else f"replay made no progress in {_STUCK_SECONDS:g} s"
    return replace(result, reached=max(result.begin, reached), trouble=why, damaged=damaged_at is not None)


def _last_primary(data: Files, dead: Sequence[str], at: StandbyPosition, highest: int) -> tuple[str, int, str]:
    """Return the last primary, the timeline of its data, and why the data of other nodes are unreadable.

    Raises:
        _UnreadableError: there is none, or its data are unreadable.
    """
    timelines: dict[str, int] = {}
    unreadable: dict[str, str] = {}
    for name in dict.fromkeys(dead):
        try:
            timeline = _timeline(data, name, at, highest)
        except (HaopError, OSError) as error:
            unreadable[name] = _reason(error)
            continue
        if timeline >= at.timeline:
            timelines[name] = timeline
    if not timelines:
        why = "; ".join(unreadable.values()) or "no node has the data of the last primary"
        raise _UnreadableError(why, node=" or ".join(unreadable) or None)
    last = max(timelines.values())
    node, *others = [name for name in timelines if timelines[name] == last]
    if others:
        raise _UnreadableError(f"{node} and {', '.join(others)} were both primary on timeline {last}", node=node)
    return node, last, "; ".join(f"{name}: {why}" for name, why in unreadable.items())


def _timeline(data: Files, name: str, at: StandbyPosition, highest: int) -> int:
    """Return the timeline of a primary's data: from its WAL files if possible, because the control file lags."""
    timeline = _newest_timeline(data, name, at.timeline, highest)
    current = WalLayout(system=at.system, segment=at.segment, page=at.page, timeline=at.timeline, forks=at.forks)
    if timeline > at.timeline or data.has_file(name, _WAL / current.name(at.received.position // at.segment)):
        return timeline
    return _newest_timeline(data, name, control.parse(data.read(name, control.PATH) or b"").timeline, highest)


def _newest_timeline(data: Files, name: str, timeline: int, highest: int) -> int:
    """Return the last timeline with a history file on that node; it may lack those of timelines in between."""
    newest = timeline
    while timeline < max(highest, newest + 1):
        timeline += 1
        if data.has_file(name, _WAL / f"{timeline:08X}.history"):
            newest = timeline
    return newest


def _layout(data: Files, node: str, timeline: int, at: StandbyPosition) -> WalLayout:
    """Return the layout of the dead primary's WAL.

    Raises:
        HaopError: its history file is missing, or its timeline does not continue that of the standby.
    """
    forks = at.forks
    if timeline > 1:
        history = data.read(node, _WAL / f"{timeline:08X}.history")
        forks = (
            observe.parse_timeline_history((history or b"").decode()) if timeline > at.timeline or history else at.forks
        )
    if forks[: len(at.forks)] != at.forks:
        raise HaopError(f"the standby's timeline {at.timeline} is not in the history of {node}")
    if timeline > at.timeline:
        fork = next((fork for fork in forks if fork.timeline == at.timeline), None)
        if fork is None or fork.at < at.received:
            left = f"left it at {fork.at}" if fork else "does not continue it"
            raise HaopError(
                f"the standby is at {at.received} on timeline {at.timeline}; timeline {timeline} of {node} {left}"
            )
    return WalLayout(system=at.system, segment=at.segment, page=at.page, timeline=timeline, forks=forks)


def _histories(standby: int, primary: int) -> list[str]:
    return [f"{timeline:08X}.history" for timeline in range(standby + 1, primary + 1)]


def _source(data: Files, node: str) -> Source:
    def pieces(name: str, offset: int) -> Generator[bytes]:
        return data.read_chunks(node, _WAL / name, offset)

    return pieces
