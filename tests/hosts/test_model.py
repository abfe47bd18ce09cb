"""Every history of the model of `fast_failover` is safe, and each rule is needed for that. No server is started."""

import pytest

from haop.agent.votes import LEADER, SYNC, VOTES, Step, decide
from tests.hosts.model import STANDBYS, Rules, search


def test_no_history_loses_an_acknowledged_write_or_has_two_nodes_acknowledge():
    states, history = search(Rules())
    print(f"{len(states):,} states")
    assert history is None
    assert any(each.leader in STANDBYS and each.writable for each in states), "one is elected beside the old primary"


def unguarded(kind, *keys):
    def changed(view, host):
        step = decide(view, host)
        return step._replace(unchanged=step.unchanged - {*keys}) if step and step.kind == kind else step

    return Rules(decide=changed)


def lifting(when):
    def changed(view, host):
        is_due = host.node in view.votes and when(view)
        return Step("lift", frozenset({LEADER, VOTES + host.node})) if is_due else decide(view, host)

    return Rules(decide=changed)


def misled(change):
    return Rules(decide=lambda view, host: decide(*change(view, host)))


ALL_VOTES = [VOTES + node for node in STANDBYS]
WITHOUT = {
    "every voter must vote": misled(lambda view, host: (view._replace(voters=view.voters & {host.node}), host)),
    "a vote is for one term": misled(
        lambda view, host: (
            view._replace(
                votes={name: vote._replace(term=view.term or vote.term) for name, vote in view.votes.items()}
            ),
            host,
        )
    ),
    "the key is a lease old": misled(lambda view, host: (view, host._replace(settled=True))),
    "the end is guarded by /sync": unguarded("end", SYNC),
    "the end is guarded by the votes": unguarded("end", *ALL_VOTES),
    "the end rewrites /sync": Rules(rewrites_sync=False),
    "a vote is guarded by the one before": unguarded("cut", *ALL_VOTES),
    "a withdrawal is guarded by the leader key": unguarded("lift", LEADER),
    "a cut outlasts the key": lifting(lambda view: not view.leader),
    "a cut outlasts the election": lifting(lambda view: view.leader in STANDBYS),
    "a node waits for its cut after a reboot": Rules(may_start=lambda *_: True),
    "a node that starts fails a vote under way": Rules(start_rewrites_vote=False),
}


@pytest.mark.parametrize("rules", WITHOUT.values(), ids=WITHOUT)
@pytest.mark.slow
def test_model_finds_a_bad_history_without_the_rule(rules):
    _, history = search(rules)
    assert history
    print(*history, sep="\n")
