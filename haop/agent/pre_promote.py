"""Patroni's `pre_promote` with `fast_failover`: holds back the promotion of a node that has lost the leader key.

Patroni renews the lease of its leader key, and trusts its cached copy of the key. The watchers delete only the key: to
revoke the lease is no part of a transaction, and could hit a later term. So a former leader whose partition ends within
its lease could promote itself again. It could acknowledge nothing, but its timeline would have the number of the new
primary's, and Patroni would never rewind it. That still happens if etcd does not answer this check; the node then needs
`haop rejoin`.
"""

import logging
import time
from contextlib import suppress

from haop.agent import etcd, start
from haop.agent.transport import RequestFailed
from haop.agent.votes import LEADER

LOG = logging.getLogger("haop")
_PAUSE_SECONDS = 0.5


def await_leader_key(keys: etcd.Keys, node: str) -> None:
    """Return if etcd confirms the key, or does not answer at all; else wait until Patroni cancels the promotion.

    Not an exit code: Patroni would remember the failure, and give up the next election that this node wins.
    """

    def has_key() -> bool:
        leader = keys.read(LEADER).get(LEADER)
        return leader is not None and leader.value == node

    try:
        if has_key():
            return
    except RequestFailed:
        return
    LOG.warning("etcd does not show this node as the leader: its promotion is held back")
    while True:
        time.sleep(_PAUSE_SECONDS)
        with suppress(RequestFailed):
            if has_key():
                return


def main() -> None:
    config = start.patroni_config()
    await_leader_key(etcd.Keys.of_patroni(config), config["name"])
