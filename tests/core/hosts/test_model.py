"""Every history of the model of `fast_failover` is safe, and the search can fail. No server is started."""

import pytest

from haop.agent.votes import decide
from tests.core.hosts.model import STANDBYS, Rules, search


def test_no_history_loses_an_acknowledged_write_or_has_two_nodes_acknowledge():
    states, history = search(Rules())
    print(f"{len(states):,} states")
    assert history is None
    assert any(each.leader in STANDBYS and each.writable for each in states), "one is elected beside the old primary"


def misled(change):
    return Rules(decide=lambda view, host: decide(*change(view, host)))


WITHOUT = {
    "every voter must vote": misled(lambda view, host: (view._replace(voters=view.voters & {host.node}), host)),
    "the end rewrites /sync": Rules(rewrites_sync=False),
    "a node waits for its cut after a reboot": Rules(may_start=lambda *_: True),
    "a node that starts fails a vote under way": Rules(start_rewrites_vote=False),
}


@pytest.mark.parametrize("rules", WITHOUT.values(), ids=WITHOUT)
def test_model_finds_a_bad_history_without_the_rule(rules):
    _, history = search(rules)
    assert history
    print(*history, sep="\n")
