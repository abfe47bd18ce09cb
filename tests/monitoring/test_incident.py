"""Over several hosts an incident sends at most three messages. `journeys/test_lost_machines.py` counts them, too."""

import json
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest

from haop.model.finding import Severity
from haop.monitoring import hosts
from haop.monitoring.observation import Observation
from haop.monitoring.tracker import Tracker
from tests import support
from tests.monitoring.tracking import START, Run, event, finding

pytestmark = pytest.mark.quick

HOSTS = {"db3": "h1", "db4": "h2", "db5": "h3", "backup": "h1", "notify": "h1", "backup-h2": "h2", "watch-h1": "h1"}
WHOLE = Observation(
    machine="h1, h2, h3", hosts=HOSTS, primary="db3", complete=True, application="forge", application_hosts=["h2"]
)
POSSIBLY = "possibly the last commits: none waited for db4"
FAILOVER = event("failover", loss=POSSIBLY, detail="timeline 1 ended")
H1, H2 = (finding("host-silent", name, message=f"the host {name} does not answer") for name in ("h1", "h2"))
NO_PRIMARY = finding("no-primary", message="no node accepts writes")
OF_H1 = (
    finding("unreachable", "db3"),
    finding("etcd-silent", severity=Severity.WARNING),
    finding("slot-inactive", "db3"),
    *(finding("addon-down", name, message=f"{name} is unknown: no report from h1") for name in ("backup", "notify")),
)
RESTARTED = finding("endpoint-restarted", "endpoint", Severity.INFO)
NO_SYNC = finding("sync-unsatisfied", "db4")
SENDERS = pytest.mark.parametrize("restarts", [False, True], ids=["one sender", "the sender changes"])


def seen(*findings, primary="db4", events=(FAILOVER,), **changes):
    events = tuple(replace(each, node="db4") if each.action == "failover" else each for each in events)
    return replace(WHOLE, findings=findings, primary=primary, events=events, **changes)


def outage(*findings):
    return seen(NO_PRIMARY, *findings, primary=None, events=(), complete=False)


def down(host, duration, at=0):
    return event("host down", node=host, seconds=at, duration_seconds=duration)


def titles(messages):
    assert all(each.title.startswith("shop (forge): ") for each in messages)
    assert len({each.id for each in messages}) == len(messages)
    return [each.title.removeprefix("shop (forge): ") for each in messages]


def line(message, name):
    return next(each for each in message.body.splitlines() if each.startswith(f"{name}: ")).removeprefix(f"{name}: ")


def play(*steps, restarts=False):
    run, sent = Run(), []
    for observation, seconds in steps:
        sent += run.messages(observation, seconds)
        if restarts:
            run.restart()
    return sent


def power_cut(without_primary):
    back = (FAILOVER, down("h1", 1000, at=1000))
    return (
        (outage(H1, *OF_H1[:2]), without_primary),
        (seen(H1, *OF_H1[:2], commits_wait=True, complete=False), 4),
        (seen(H1, *OF_H1), 1000),
        (seen(*OF_H1[3:], events=back), 25),  # the reports are read again only at the next refresh
        (seen(RESTARTED, finding("backup-behind", "backup"), events=back), 40),
        (seen(RESTARTED, events=back), 300),
    )


@SENDERS
def test_power_cut_of_the_primary_is_its_host_the_failover_and_the_end(restarts):
    host, failover, end = sent = play(*power_cut(25), restarts=restarts)
    assert titles(sent) == [H1.message, "db4 is the primary now", f"solved: {H1.message}"]
    assert [line(each, "Writes") for each in sent] == ["fail: there is no primary", *["work; db4 is the primary"] * 2]
    assert line(host, "Down") == "h1, with db3, backup, notify, watch-h1"
    assert line(host, "Lost") == "unknown until there is a primary again"
    assert (line(failover, "Lost"), line(end, "Lost")) == (
        POSSIBLY,
        f"no commit, if the former primary rejoined with its data; if it was replaced, {POSSIBLY}",
    )


def test_failover_before_the_delay_of_the_host_is_told_with_it():
    sent = play(*power_cut(5))
    assert titles(sent) == [H1.message, f"solved: {H1.message}"]
    assert (line(sent[0], "What"), line(sent[0], "Lost")) == (f"{H1.message}; db4 is the primary now", POSSIBLY)


def test_lost_commits_are_reported_beside_the_incident():
    lost = finding("commits-lost", message="3 commits are lost")
    sent = play((outage(H1), 20), (seen(H1, *OF_H1), 100), (seen(lost), 100))
    assert titles(sent) == [H1.message, "db4 is the primary now", lost.message, f"solved: {H1.message}"]
    assert line(sent[-1], "Lost") == lost.message


def test_two_hosts_are_one_message_and_the_return_of_one_says_that_writes_work():
    no_majority = replace(finding("etcd-silent"), hint="start one of these hosts")
    stale = finding("guard-stalled", "watch-h3")
    sent = play(
        (outage(H1), 3),
        (outage(H1, H2, no_majority, stale), 300),
        (seen(H1, *OF_H1, events=()), 300),
        (seen(events=()), 100),
    )
    both = f"{H1.message}; {H2.message}"
    assert titles(sent) == [both, "writes work again", f"solved: {both}"]
    assert line(sent[0], "Do") == "start one of these hosts"


def test_power_cut_of_all_hosts_says_so_and_not_that_an_endpoint_died():
    returns = [down("h1", 120), down("h2", 123), down("h3", 125)]
    sent = play(*((seen(RESTARTED, events=returns[:count]), seconds) for count, seconds in ((1, 5), (3, 300))))
    assert titles(sent) == ["all hosts were down for 2 min, as in a power cut or a reboot"]


def test_lost_application_is_not_called_working():
    sent = play(*lost_application(), (seen(application_hosts=["h1"]), 100))
    assert len(sent) == 3
    assert line(sent[1], "Writes") == "db4 accepts them, but the application on h1 is down"
    assert "haop join" in line(sent[1], "Do")


@pytest.mark.parametrize("further", [
    H2, finding("unreachable", "db5"), finding("etcd-silent"), finding("disk-full", "db4"), finding("two-primaries"),
    finding("addon-down", "backup-h2"), finding("backup-old", "backup"),
], ids=lambda each: each.code)  # fmt: skip
def test_further_problem_is_sent_while_a_host_is_lost_and_keeps_the_possible_loss(further):
    sent = play((seen(H1, *OF_H1), 300), (seen(H1, further, *OF_H1), 300))
    assert titles(sent) == [H1.message, further.message]
    assert line(sent[1], "Lost") == POSSIBLY


def test_writes_that_fail_again_while_a_host_is_lost_are_sent():
    sent = play((seen(H1, *OF_H1), 300), (replace(outage(H1, *OF_H1), events=()), 100))
    assert titles(sent) == [H1.message, NO_PRIMARY.message]


def lost_application():
    only = {"application_hosts": ["h1"]}
    return (replace(outage(H1), **only), 20), (seen(H1, finding("addon-down", "endpoint"), *OF_H1, **only), 300)


MOVED_APPLICATION = seen(H1, *OF_H1, application_hosts=["h1", "h2"]), 300


@SENDERS
def test_application_that_moves_sends_no_fourth_message(restarts):
    sent = play(*lost_application(), MOVED_APPLICATION, (seen(), 100), restarts=restarts)
    assert titles(sent) == [H1.message, "db4 is the primary now", f"solved: {H1.message}"]


@SENDERS
@pytest.mark.parametrize(("steps", "title"), [
    ([MOVED_APPLICATION, (outage(H1, *OF_H1), 20)], NO_PRIMARY.message),
    ([MOVED_APPLICATION, (seen(H1, *OF_H1, commits_wait=True), 40)], "writes fail again"),
    ([(outage(H1, *OF_H1), 70)], NO_PRIMARY.message),
], ids=["no primary", "commits wait", "the application runs where no watcher sees it"])  # fmt: skip
def test_new_outage_after_a_lost_application_is_sent_and_so_is_its_end(steps, title, restarts):
    sent = play(*lost_application(), *steps, MOVED_APPLICATION, restarts=restarts)
    assert titles(sent)[2:] == [title, "writes work again"]


@SENDERS
@pytest.mark.parametrize("events", [[FAILOVER], [down("h1", 120), down("h2", 120)]], ids=["failover", "power cut"])
def test_event_whose_message_said_that_commits_wait_is_solved(events, restarts):
    steps = (seen(NO_SYNC, commits_wait=True, events=events), 60), (seen(events=events), 300)
    sent = play(*steps, restarts=restarts)
    assert titles(sent)[1:] == ["solved: writes were interrupted"]
    assert [line(each, "Writes").split()[0] for each in sent] == ["wait", "work;"]
    assert line(sent[1], "What") == "solved after 1 min: writes were interrupted"


def test_commits_that_wait_long_after_a_failover_are_solved_once():
    sent = play((seen(NO_SYNC, commits_wait=True), 300), (seen(), 300))
    assert titles(sent) == ["db4 is the primary now", NO_SYNC.message, f"solved: {NO_SYNC.message}"]


@SENDERS
def test_end_names_the_lost_commits_that_an_operator_has_acknowledged(restarts):
    lost = finding("commits-lost", message="3 commits are lost")
    steps = (outage(H1), 20), (seen(H1, lost, *OF_H1), 100), (seen(H1, *OF_H1), 100), (seen(), 100)
    *_, end, later = play(*steps, (seen(finding("disk-full", "db4")), 60), restarts=restarts)
    assert (titles([end]), line(end, "Lost")) == ([f"solved: {H1.message}"], lost.message)
    assert line(later, "Lost") == "nothing that haop knows of"


@pytest.mark.parametrize("code", ["refuses-haop", "port-blocked"])
def test_new_primary_that_refuses_haop_is_sent_while_a_host_is_lost(code):
    refusal = finding(code, "db4")
    refused = seen(H1, refusal, *OF_H1, primary=None, complete=False)
    sent = play((outage(H1), 20), (seen(H1, *OF_H1), 300), (refused, 300))
    assert titles(sent) == [H1.message, "db4 is the primary now", refusal.message]


@pytest.mark.parametrize("commits_wait", [False, True])
@pytest.mark.parametrize("at_first", [(), (NO_SYNC,)], ids=["new", "again"])
def test_problem_of_the_cluster_that_begins_long_after_the_loss_of_a_host_is_sent(at_first, commits_wait):
    late = seen(H1, NO_SYNC, *OF_H1, commits_wait=commits_wait)
    sent = play((seen(H1, *at_first, *OF_H1), 300), (seen(H1, *OF_H1), 300), (late, 300))
    assert titles(sent) == [H1.message, NO_SYNC.message]


def test_lasting_consequences_and_late_findings_about_the_lost_host_send_nothing():
    sent = play(
        (seen(H1, NO_SYNC, *OF_H1), 300),
        (seen(H1, complete=False), 5),
        (seen(H1, NO_SYNC, finding("backup-unknown", "backup"), *OF_H1), 1000),
    )
    assert titles(sent) == [H1.message]


@SENDERS
@pytest.mark.parametrize(("back_for", "again"), [(300, [H2.message]), (30, [])], ids=["later", "it flaps"])
def test_host_that_fails_again_is_sent_again(back_for, again, restarts):
    one, both = seen(H1, *OF_H1), seen(H1, H2, *OF_H1, application_hosts=["h3"])
    sent = play((one, 300), (both, 100), (one, back_for), (both, 100), (one, 300), (seen(), 100), restarts=restarts)
    assert titles(sent) == [H1.message, H2.message, *again, f"solved: {H1.message}; {H2.message}"]


def test_problems_that_an_earlier_release_has_sent_are_not_sent_again_and_solved_once():
    run = Run()
    assert len(run.messages(replace(outage(H1), hosts={}), 20)) == 2  # without hosts there is no incident
    stored = {key: value for key, value in run.tracker.document().items() if key != "incident"}
    run.tracker = Tracker("shop", START)
    run.tracker.restore(json.loads(json.dumps(stored)), START)
    assert run.messages(outage(H1), 100) == []
    assert titles(run.messages(seen(events=()), 300)) == [f"solved: {H1.message}"]


def test_consequence_that_outlasts_its_host_is_not_called_solved():
    stuck = finding("not-streaming", "db3", message="db3 does not stream")
    sent = play((seen(H1, *OF_H1), 100), (seen(stuck), 300), (seen(), 100))
    assert titles(sent) == [H1.message, f"ended: {H1.message}", stuck.message, f"solved: {stuck.message}"]
    assert [line(each, "Lost") for each in sent[:3]] == [POSSIBLY] * 3
    assert not line(sent[3], "Lost").startswith("nothing")


def test_short_absence_of_one_host_sends_nothing():
    back = seen(RESTARTED, events=[down("h3", 12)])
    assert play((seen(H2, events=()), 10), (back, 300)) == []


@pytest.mark.parametrize(("probe", "age", "stopped"), [
    (ConnectionRefusedError, 31, ["here"]), (ConnectionRefusedError, 10, []), (TimeoutError, 31, []), (None, 31, []),
])  # fmt: skip
def test_reports_name_a_host_without_docker_and_its_downtime(folder, monkeypatch, probe, age, stopped):
    runtime = hosts.ReportedRuntime(support.make_project(folder / "shop", runtime="hosts").project)
    runtime._reports = {"here": (json.dumps({"containers": {}, "down": [100, 160]}), time.monotonic() - age)}
    monkeypatch.setattr(hosts.socket, "create_connection", Mock(side_effect=probe))
    news = runtime.news()
    assert [each.node for each in news.stopped] == stopped
    assert [(each.node, each.duration_seconds) for each in news.returns] == [("here", 60)]
