"""The way out if no node may become the primary. No hint begins with the loss of more complete data."""

from haop.core.engines.streaming import candidates
from haop.core.engines.streaming.members import Members
from haop.model.hint import Hint, only_up
from haop.model.promotion import AcceptedLoss, Verdict
from haop.model.status import ClusterStatus

_RESTORE = Hint("restore a backup: haop down --volumes, then haop restore cluster", "restore")


def after_refusal(members: Members, status: ClusterStatus, name: str, verdict: Verdict) -> str:
    """Return the hint if the promotion rule has refused that node."""
    if not verdict.ahead:
        return _unknown_wal(members, status, name, verdict)
    if verdict.rival:
        return Hint(
            f"choose: haop failover --to {name} --accept-loss, or haop failover --to {verdict.ahead} --accept-loss; "
            "WAL that only the other has is kept when it rejoins",
            "failover",
        )
    if verdict.ahead in {node.name for node in status.standbys}:
        return Hint(f"haop failover --to {verdict.ahead}", "failover")
    return _reinstate(status, verdict.ahead, instead_of=name)


def _unknown_wal(members: Members, status: ClusterStatus, name: str, verdict: Verdict) -> str:
    if standbys := [each for each in verdict.unknown if candidates.has_standby_data(members, each)]:
        wait = Hint(
            f"wait until {' and '.join(standbys)} has started and replayed its WAL: haop up, then haop failover",
            "failover",
            "up",
        )
        return Hint(f"{wait}; only if that is impossible, {_accept(name)}", includes=[wait, _accept(name)])
    former = candidates.former_primaries(members, status)
    for each in (each for each in former if each in verdict.unknown):
        if candidates.of_former_primary(members, status, each, AcceptedLoss.NOTHING).allowed:
            return _reinstate(status, each, instead_of=name)
    if name in former and candidates.is_archive_ahead(members, former[name].history):
        return Hint(
            f"the backups have later commits than {name}, so {_RESTORE}; or {_accept(name)}",
            includes=[_RESTORE, _accept(name)],
        )
    missing = " or ".join(verdict.unknown) or "the last primary"
    return Hint(f"bring back the disk of {missing}, then haop up; or {_accept(name)}", "up", includes=[_accept(name)])


def _reinstate(status: ClusterStatus, name: str, *, instead_of: str) -> str:
    command = Hint(f"haop failover --to {name}", "failover") if status.node(name).service.fenced else only_up()
    return Hint(
        f"make {name} primary again: {command}; if it does not start, {_accept(instead_of)}",
        includes=[command, _accept(instead_of)],
    )


def _accept(name: str) -> str:
    return Hint(f"accept the loss: haop failover --to {name} --accept-loss", "failover")


def without_primary(members: Members, status: ClusterStatus) -> str:
    """Return the hint if no node is the primary, or would start as the only one."""
    former = candidates.former_primaries(members, status)
    if status.standbys and not any(copy.eligible for copy in former.values()):
        return Hint("promote the most advanced standby: haop failover", "failover")
    if former:
        return _former_primary(members, status)
    if standbys := [node.name for node in status.nodes if candidates.has_standby_data(members, node.name)]:
        start = Hint(
            f"start {' or '.join(standbys)}: haop up; if that fails, see why: haop logs --node {standbys[0]}", "up"
        )
        return Hint(f"{start}; if no node can start, {_RESTORE}", includes=[start, _RESTORE])
    return Hint(f"no node has data; {_RESTORE}", includes=[_RESTORE])


def _former_primary(members: Members, status: ClusterStatus) -> str:
    former = candidates.former_primaries(members, status)
    name = next(iter(former))
    if not former[name].history.timeline:
        return Hint(
            f"{name} has unusable data; {_RESTORE}; or try them: haop failover --to {name} --accept-loss",
            "failover",
            includes=[_RESTORE],
        )
    verdict = candidates.of_former_primary(members, status, name, AcceptedLoss.NOTHING)
    if verdict.allowed:
        return Hint(f"make {name} primary again: haop failover --to {name}", "failover")
    if any(each in former for each in verdict.unknown) and not verdict.ahead:
        return Hint(
            f"{name} has the latest timeline; to lose the others' writes: haop failover --to {name} --accept-loss",
            "failover",
        )
    return after_refusal(members, status, name, verdict)
