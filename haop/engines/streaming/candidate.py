"""Choose the standby to promote. Pure."""

from haop.errors import NoPrimary, Refused
from haop.model.status import ClusterStatus, Reachable, refusal, remedy, share_timeline_number
from haop.model.text import size

# Replaying this much takes longer than salvaging a quarter of it.
MUCH_BYTES = 256 * 2**20


def candidate(status: ClusterStatus, to: str | None) -> str:
    """The most advanced standby: the one with the highest timeline, then with the most received WAL.

    Of several with the same WAL, the one with the least left to replay: it is ready first. haop gives each promotion a
    higher timeline number. If two timelines have the same number, after promotions by hand, the operator must choose.

    Args:
        status: as observed.
        to: the operator's choice; no other standby may have more WAL.

    Raises:
        Refused: a primary answers, or is running but refuses haop; or another standby has WAL that `to` lacks; or it is
            unknown which standby is the most advanced.
        NoPrimary: no standby answers.
    """
    if status.primaries:
        name = status.primaries[0].name
        raise Refused(
            f"{name} is primary and answers; a failover only replaces a failed primary",
            hint="planned change: haop switchover; rehearsal of a failure: haop drill failover",
        )
    if refusing := status.refusing_primary:
        raise Refused(f"{refusal(refusing)}; a failover only replaces a failed primary", hint=remedy(refusing))
    standbys = status.standbys
    if not standbys:
        raise NoPrimary("no standby answers: there is nothing to promote", hint="see why: haop status")
    best = max(standbys, key=lambda node: (*_advance(node), node.server.lsn))
    if to is None:
        _require_one_history(best, standbys)
        return best.name
    wanted = next((node for node in standbys if node.name == to), None)
    if wanted is None:
        raise Refused(f"{to} is not a standby that answers", hint="see why: haop status")
    best = max((node for node in standbys if not share_timeline_number(node, wanted)), key=_advance)
    if _advance(wanted) < _advance(best):
        raise Refused(_loss(best, wanted), hint=f"haop failover --to {best.name}")
    return to


def _require_one_history(best: Reachable, standbys: tuple[Reachable, ...]) -> None:
    if rival := next((node for node in standbys if share_timeline_number(node, best)), None):
        raise Refused(
            f"{best.name} and {rival.name} are on different timelines with the same number {best.server.timeline}: "
            "haop cannot tell which of them has the last acknowledged writes",
            hint=f"choose: haop failover --to {best.name}, or --to {rival.name}; WAL that only the other has is kept "
            "when it rejoins",
        )


def _loss(best: Reachable, wanted: Reachable) -> str:
    """What a promotion of `wanted` would lose."""
    if best.server.timeline > wanted.server.timeline:
        timelines = f"{best.name} is on timeline {best.server.timeline}, {wanted.name} on {wanted.server.timeline}"
        return f"{timelines}: later writes would be lost"
    return f"{best.name} has {size(best.server.wal_end - wanted.server.wal_end)} of WAL that {wanted.name} lacks"


def ready_sooner(status: ClusterStatus, most_advanced: str) -> str | None:
    """A standby that would be ready much sooner than the most advanced one, and lacks little of its WAL; None: no.

    The most advanced standby may have much left to replay, because its replay was paused or delayed.
    """
    best = status.node(most_advanced)
    assert isinstance(best, Reachable)
    close = [node for node in status.standbys if _lacks_little(node, best)]
    ready = max(close, key=lambda node: node.server.lsn)
    return ready.name if ready.server.lsn - best.server.lsn > MUCH_BYTES else None


def _lacks_little(node: Reachable, best: Reachable) -> bool:
    missing_bytes = best.server.wal_end - node.server.wal_end
    is_same_timeline = node.server.timeline == best.server.timeline and not share_timeline_number(node, best)
    return is_same_timeline and missing_bytes <= MUCH_BYTES // 4


def _advance(node: Reachable) -> tuple[int, int]:
    return node.server.timeline, node.server.wal_end.position
