"""Which observations become messages, when, and with which text."""

import re
from dataclasses import replace

import pytest

from haop.model.finding import Severity
from haop.monitoring.alerts import ALERTS, alert_of
from haop.monitoring.tracker import DRILL_ACTION
from tests.monitoring.tracking import HEALTHY, Run, event, finding, having

pytestmark = pytest.mark.quick


OUTAGE = having(
    finding("no-primary", message="no node accepts writes"),
    finding("unreachable", "db1", message="db1 does not answer: stopped"),
    primary=None,
    complete=False,
)


@pytest.mark.parametrize(
    "alert", [each for each in ALERTS if each.selectors and not each.is_notice], ids=lambda alert: alert.name
)
def test_alert_is_sent_once_after_its_delay_and_resolved_once(alert):
    selector = next(each for each in alert.selectors if each.node == ".*")
    severity = Severity(selector.severity.partition("|")[0].replace(".*", "info"))
    run, broken = Run(), having(finding(selector.code.partition("|")[0], severity=severity))
    assert run.alerts(broken, alert.seconds) == []
    assert run.alerts(broken, 100) == [(alert.name, "firing")]
    assert run.alerts(HEALTHY, 100) == [(alert.name, "resolved")]


def test_outage_message_has_place_cause_writes_loss_and_remedy():
    failed = event("guard failover", "failed", "db1", detail="db2 does not answer")
    run = Run()
    _, outage = run.messages(replace(OUTAGE, events=(failed,)), 120)
    assert (outage.title, outage.kind) == ("shop: no node accepts writes", "failure")
    assert outage.body.splitlines() == [
        "Cluster shop on host1, 2026-01-31 03:00:00 UTC",
        "What: no node accepts writes",
        "Why: db1 does not answer: stopped; the failover failed: db2 does not answer",
        "Writes: fail: there is no primary",
        "Lost: nothing that haop knows of",
        "Do: haop up",
        "More: haop explain no-primary",
    ]
    (solved,) = run.messages(HEALTHY, 60)
    assert (solved.title, solved.kind) == ("shop: solved: no node accepts writes", "success")
    assert solved.body.splitlines()[2:] == [
        "Writes: work; db1 is the primary",
        "Lost: nothing that haop knows of",
        "Do: nothing to do",
    ]


@pytest.mark.parametrize(
    ("seen", "line"),
    [
        (having(commits_wait=True), "Writes: wait for a synchronous standby; db1 is the primary"),
        (having(finding("disk-full", message="the disk is full")), "Writes: fail: the disk is full"),
        (having(finding("disk-full", "db2")), "Writes: work; db1 is the primary"),
        (having(finding("addon-down", "pooler")), "Writes: fail through pooler; db1 is the primary"),
        (having(primary=None), "Writes: unknown: haop cannot query the primary"),
        (having(hosts={"db2": "h2"}), "Cluster shop on h2, 2026-01-31 03:00:00 UTC"),
        (HEALTHY, "Lost: unknown; commits that only the old primary had are not on the new one"),
    ],
)
def test_failover_message_describes_the_present_cluster(seen, line):
    (message,) = Run().messages(replace(seen, events=(event("guard failover"),)), 1)
    assert line in message.body.splitlines()


WRITES_FAIL = [
    OUTAGE,
    having(finding("two-primaries")),
    having(finding("application-refused")),
    having(finding("application-read-only")),
    having(finding("disk-full")),
    having(finding("connections-full", "db1")),
    having(finding("endpoint-refused", "endpoint")),
    having(finding("addon-down", "pooler")),
    having(finding("service-replaced")),
    having(finding("writes-to-standby")),
    having(commits_wait=True),
    having(primary=None),
]


@pytest.mark.parametrize("seen", WRITES_FAIL, ids=lambda seen: "+".join(each.code for each in seen.findings))
def test_no_message_says_solved_or_nothing_to_do_while_writes_fail(seen):
    run = Run()
    run.messages(None, 30)
    events = [event(action) for action in ("guard failover", "guard repaired", "notify test")]
    silent = replace(finding("etcd-full"), hint=None)
    sent = run.messages(replace(seen, events=tuple(events), findings=(*seen.findings, silent)), 200)
    assert {"HaopFailoverHappened", "guard repaired", "HaopAlertTest", "HaopFinding"} <= {each.alert for each in sent}
    (ended,) = (each for each in sent if each.status == "resolved")
    assert ended.title.startswith("shop: writes are not restored; ended: no metrics")
    assert not [each for each in sent if re.search("solved|nothing to do", each.title + each.body)]
    assert "success" not in {each.kind for each in sent}


@pytest.mark.parametrize("passing", [having(finding("endpoint-refused", "proxy-h2")), having(commits_wait=True)])
def test_end_of_a_problem_waits_for_writes_that_fail_too_briefly_for_an_alert(passing):
    """Else the last message would say that writes are not restored."""
    run = Run()
    run.messages(having(finding("etcd-full")), 200)
    assert run.messages(HEALTHY, 8) + run.messages(passing, 4) == []
    assert [each.title for each in run.messages(HEALTHY, 1)] == ["shop: solved: etcd-full of None"]


def test_end_of_a_problem_does_not_wait_for_writes_that_have_their_own_alert():
    run, refused = Run(), finding("endpoint-refused", "proxy-h2")
    run.messages(having(finding("etcd-full"), refused), 200)
    (ended,) = run.messages(having(refused), 11)
    assert ended.title == "shop: writes are not restored; ended: etcd-full of None"


def test_failover_message_does_not_assume_that_the_application_works_again():
    """Just after a failover only the replication has been checked."""
    run = Run()
    run.messages(having(finding("application-refused", message="shop cannot connect")), 5)
    (message,) = run.messages(having(primary="db2", complete=False, events=(event("guard failover"),)), 1)
    assert "Writes: unknown: db2 is the primary, but at the last check shop cannot connect" in message.body
    assert "Do: haop status" in message.body


def test_dead_guard_resolves_nothing_also_after_a_restart():
    run = Run()
    assert run.alerts(OUTAGE, 30) == [("HaopNoPrimary", "firing")]
    assert run.alerts(None, 300) == [("HaopGuardAbsent", "firing")]
    run.restart()
    assert run.alerts(None, 300) == []
    assert run.alerts(OUTAGE, 300) == [("HaopGuardAbsent", "resolved")]
    assert run.alerts(HEALTHY, 30) == [("HaopNoPrimary", "resolved")]


@pytest.mark.parametrize(
    ("problem", "hiding"),
    [
        (finding("backup-failed", "backup"), having(finding("addon-down", "backup"))),
        (finding("offsite-failed", "offsite"), having(finding("backup-unknown", "backup"))),
        (finding("backup-failed", "backup"), having(complete=False)),
        (finding("application-refused"), OUTAGE),
        (finding("unreachable", "db2"), OUTAGE),
        (finding("disk-short"), having(finding("unreachable", "db2"))),
        (finding("disk-short"), having(finding("disk-full"))),
        (finding("disk-filling", severity=Severity.INFO), having(finding("disk-full"))),
        (finding("disk-short", "db1"), having(finding("disk-short"))),
        (finding("sync-unsatisfied", "db1"), having(finding("sync-unsatisfied", "db2"))),
        (finding("lagging", "db2"), having(finding("not-streaming", "db2"))),
        (finding("not-streaming", "db2"), having(finding("unreachable", "db2"))),
        (finding("certificate-ends", severity=Severity.INFO), having(finding("certificate-ends"))),
    ],
)
def test_problem_that_is_hidden_or_has_become_worse_is_not_resolved(problem, hiding):
    run, name = Run(), alert_of(problem).name
    assert run.alerts(having(problem), 400) == [(name, "firing")]
    assert "resolved" not in dict(run.alerts(hiding, 400)).values()
    assert (name, "resolved") in run.alerts(HEALTHY, 30)


def test_silent_etcd_neither_restarts_the_delay_of_a_pause_nor_ends_it():
    """Patroni's pause is read from etcd."""
    run, paused = Run(), having(finding("guard-paused", severity=Severity.WARNING))
    silent = having(finding("etcd-silent"))
    assert run.alerts(paused, 3000) + run.alerts(silent, 20) == []
    assert run.alerts(paused, 600) == [("HaopGuardPaused", "firing")]
    assert run.alerts(silent, 100) == [("HaopFinding", "firing")]
    assert dict(run.alerts(HEALTHY, 30)) == {"HaopGuardPaused": "resolved", "HaopFinding": "resolved"}


def test_information_that_becomes_a_danger_is_sent_again():
    run = Run()
    for severity in (Severity.INFO, Severity.ERROR):
        assert run.alerts(having(finding("disk-short", severity=severity)), 100) == [("HaopDiskFull", "firing")]
    assert run.alerts(having(finding("disk-short", severity=Severity.INFO)), 100) == []


def test_short_disk_that_refuses_writes_is_sent_again():
    run, short, full = Run(), finding("disk-short"), finding("disk-full", message="the disk is full")
    assert len(run.messages(having(short), 100)) == 1
    (message,) = run.messages(having(short, full), 100)
    assert "Writes: fail: the disk is full" in message.body
    assert run.messages(having(short), 100) + run.messages(having(short, full), 100) == []


def test_each_loss_is_sent_and_none_is_called_solved():
    run, (first, second) = Run(), (finding("commits-lost", message=text) for text in ("loss 1", "loss 2"))
    sent = run.messages(having(first), 100) + run.messages(having(first, second), 100) + run.messages(HEALTHY, 100)
    assert [(each.title, each.kind) for each in sent] == [
        ("shop: loss 1", "failure"),
        ("shop: loss 2", "failure"),
        ("shop: closed by an operator: loss 2", "info"),
    ]
    assert len({each.id for each in sent}) == 3
    assert "Lost: nothing" not in sent[-1].body


def test_two_short_problems_do_not_add_up_while_a_check_cannot_run():
    run, restarting = Run(), having(finding("unreachable", "db2"), complete=False)
    assert run.alerts(restarting, 5) + run.alerts(having(complete=False), 600) + run.alerts(restarting, 5) == []


def test_retries_of_a_failed_failover_are_one_message():
    run, times = Run(), (*range(0, 1800, 60), 9000)
    events = [event("guard failover", "failed", "db1", seconds) for seconds in times]
    counts = [len(run.messages(having(events=tuple(events[: end + 1])), 1)) for end in range(len(events))]
    assert counts == [1, *[0] * 29, 1]


def test_short_outages_do_not_add_up_and_short_recovery_is_none():
    run = Run()
    for _ in range(5):
        assert run.alerts(OUTAGE, 10) + run.alerts(having(complete=False), 2) == []
    assert run.alerts(OUTAGE, 20) == [("HaopNoPrimary", "firing")]
    assert run.alerts(HEALTHY, 5) + run.alerts(OUTAGE, 100) == []


def test_each_event_is_sent_once_also_in_one_millisecond_or_recorded_late():
    run, first = Run(), (event("guard failover", seconds=5), event("guard repaired", node="db1", seconds=5))
    ignored = (event("up"), event("guard failover", seconds=-1))
    assert len(run.alerts(having(events=(*ignored, *first)), 10)) == 2
    run.restart()
    later = (event("guard failover", node="db1", seconds=2), event("guard failover", seconds=6))
    titles = [message.title for message in run.messages(having(events=(*ignored, *first, *later)), 10)]
    assert titles == ["shop: db1 is the primary now", "shop: db2 is the primary now"]


def test_only_the_alerts_of_a_running_drill_are_marked():
    run, begun = Run(), (event(DRILL_ACTION, "begun", detail="HaopNoPrimary"),)
    broken = replace(OUTAGE, findings=(*OUTAGE.findings, finding("etcd-full", message="etcd is full")), events=begun)
    assert [each.title for each in run.messages(broken, 100)] == [
        "shop: drill: no node accepts writes",
        "shop: etcd is full",
    ]
    run.messages(having(events=begun), 300)  # the drill was killed, and has recorded no end
    assert [each.title for each in run.messages(replace(OUTAGE, events=begun), 30)] == ["shop: no node accepts writes"]


@pytest.mark.parametrize(
    "harmless", [finding("tls-off", severity=Severity.INFO), finding("backup-disk", "backup", Severity.WARNING)]
)
def test_information_and_accepted_warnings_are_not_sent(harmless):
    assert Run().alerts(having(harmless), 4000) == []


def test_no_primary_ends_when_the_cluster_follows_another_machine():
    run = Run()
    assert run.alerts(OUTAGE, 30) == [("HaopNoPrimary", "firing")]
    assert run.alerts(having(primary=None, source="second", complete=False), 30) == []
    (message,) = run.messages(having(primary=None, source="second"), 30)
    assert (message.status, "Writes: go to second" in message.body) == ("resolved", True)


@pytest.mark.parametrize(
    ("after", "end"), [(HEALTHY, "closed by the takeover"), (having(primary=None, source="first"), "solved")]
)
def test_silent_source_is_called_solved_only_if_it_answers_again(after, end):
    run = Run()
    run.messages(having(finding("source-silent", message="first is silent"), primary=None, source="first"), 30)
    (message,) = run.messages(after, 30)
    assert (message.title, "nothing to do" in message.body) == (f"shop: {end}: first is silent", end == "solved")


def test_restarts_around_other_data_add_no_alert_and_resolve_nothing():
    run, other = Run(fails_over=False), having(finding("other-data"), primary=None, complete=False)
    assert run.alerts(OUTAGE, 40) + run.alerts(other, 30) == [("HaopOtherData", "firing")]
    assert run.alerts(OUTAGE, 40) + run.alerts(other, 600) == []
    assert run.alerts(OUTAGE, 70) + run.alerts(other, 600) == [("HaopNoPrimary", "firing")]
    assert run.alerts(HEALTHY, 20) == [("HaopOtherData", "resolved"), ("HaopNoPrimary", "resolved")]


def test_guard_that_nothing_starts_at_boot_is_one_message_also_after_a_restart():
    run, seen = Run(), having(finding("guard-not-installed", None, Severity.INFO))
    assert run.alerts(seen, 600) == [], "the operator may be about to install it"
    assert run.alerts(seen, 600) == [("HaopGuardNotInstalled", "firing")]
    run.restart()
    assert run.alerts(seen, 1200) == run.alerts(HEALTHY, 100) == []


def test_edit_is_one_message_for_each_new_text_and_none_when_it_ends():
    run = Run()
    first, second = (having(finding("service-edited", None, Severity.INFO, text)) for text in ("cpus", "cpus, dns"))
    sent = [run.messages(seen, 60) for seen in (first, second, HEALTHY, first)]
    assert [[message.title for message in each] for each in sent] == [
        ["shop: cpus"],
        ["shop: cpus, dns"],
        [],
        ["shop: cpus"],
    ]
