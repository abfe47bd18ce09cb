"""Keeps the nodes' reports of lost commits (`haop.agent.wal_saver`) right where a command knows more than a node."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from haop.agent.wal_saver import JUDGED, cause_of
from haop.clients.etcd import client
from haop.core.engines.patroni import survey
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.project import losses, shared_losses
from haop.core.state.records.failover import Loss
from haop.errors import ConnectionFailed, HaopError

_MARKS = "losses/primary/"
_JUDGED_SECONDS = 60  # until the node has the leader key


@contextmanager
def once(nodes: PatroniNodes, *, accept_loss: bool) -> Iterator[None]:
    """After a promotion that has reported a loss, keep a returning node from reporting the same loss again."""
    yield
    if accept_loss and (primary := nodes.observe().primary) and primary.server.forks:
        fork = primary.server.forks[-1]
        with suppress(HaopError):  # the loss stays reported, at worst twice
            if any(each.end is None and each.timeline == fork.timeline for each in losses.refresh(nodes.project)):
                shared_losses.mark_fork_reported(nodes.project, fork)


def mark_judged(nodes: PatroniNodes, name: str) -> None:
    """Tell a node that haop requests its promotion, and has reported any risk (`haop.agent.promotion_record`)."""
    with suppress(ConnectionFailed):  # the node then reports commits that were only waiting as lost
        client.claim(nodes.voters(), nodes.project.tls, nodes.key(JUDGED + name), name, _JUDGED_SECONDS, renew=True)


def forget_primary(nodes: PatroniNodes, name: str) -> None:
    """Remove the mark of a former primary (`haop.agent.last_primary`): a switchover has lost none of its commits."""
    with suppress(ConnectionFailed):  # the node removes it, too, once it follows
        client.delete(nodes.voters(), nodes.project.tls, nodes.key(_MARKS + name))


def report_removed_primaries(nodes: PatroniNodes) -> None:
    """Report the last commits of each former primary that was removed from `haop.toml` before it had rejoined."""
    keys = survey.read(nodes).keys
    marked = {key.removeprefix(_MARKS) for key in keys if key.startswith(_MARKS)}
    removed = marked - {node.name for node in nodes.spec.nodes}
    if not removed or not (primary := nodes.observe().primary):
        return

    for name in sorted(removed):
        mark = json.loads(keys[_MARKS + name])
        fork = next((each for each in reversed(primary.server.forks) if each.timeline <= mark["timeline"]), None)
        is_ours = mark["system"] == keys.get("initialize")
        if fork and is_ours and (fork.timeline, fork.at.position) not in shared_losses.read(nodes.project).covered:
            cause = cause_of(keys, mark["timeline"], f"{name} was removed before it rejoined")
            loss = Loss(node=name, timeline=fork.timeline, begin=fork.at.position, end=None, why=cause.text)
            (losses.add if cause.is_loss else losses.add_discarded)(nodes.project, loss)
        forget_primary(nodes, name)
