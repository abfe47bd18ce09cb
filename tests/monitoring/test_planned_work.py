"""With a second machine, a hand-over or a restart raises no alert; its failure does."""

import os
import time
from dataclasses import replace
from datetime import UTC, timedelta
from unittest.mock import Mock

import pytest

from haop.backup import gaps, repository
from haop.backup.feature import _without_stale_times
from haop.backup.repository import ArchiveGap
from haop.core.operations.status import Assessment
from haop.core.project import guard_hold, locks, planned_work
from haop.core.project.planned_work import PROMOTE, STACK_STOPPED
from haop.core.state.records import pairing
from haop.core.state.records.pairing import CONTACT, Contact, Divergence, Pairing, Position, Report, Stage
from haop.errors import ConnectionFailed
from haop.model.health import Health
from haop.monitoring import container, expected, messages, planned_stop
from haop.monitoring.expected import NOTHING, Expected
from haop.monitoring.snapshot import SlowMetrics, Snapshot
from haop.steps.follow import announcement, findings
from haop.steps.follow.config import Link
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from tests import support
from tests.monitoring.tracking import HEALTHY, Run, finding, having
from tests.observed import cluster, haop_toml, primary, standby

pytestmark = pytest.mark.quick

AT = Position(system="1", version=180001, timeline=1, lsn=2**26)
REAL = {"disk-full", "source-silent", "out-of-memory", "connections-short", "backup-disk-full"}
CODES = {"no-primary", "source-no-primary", "unreachable", "addon-down", *REAL}


def contact_of(stage, theirs, *, silent=0, **reported):
    own, other = Report(stage=stage, term=0), Report(stage=theirs, term=0, **reported)
    return Contact(at=100, peer="other", own=own, theirs=other, seen_at=100 - silent)


@pytest.fixture
def machine(folder):
    project = support.make_project(folder / "shop").project

    def in_stage(stage, theirs, **facts):
        pairing.write(project.records, Pairing(stage=stage, peer="other"))
        CONTACT.write(project.records, contact_of(stage, theirs, **facts))
        spec = replace(project.spec, sidecars={Link.name: Link()})
        return replace(project, spec=spec.as_follower() if stage.has_one_node else spec)

    return in_stage


def alerted(project, seconds=0):
    return {each.code for each in expected.of_planned_work(project).after(seconds).others(map(finding, CODES))}


def test_promotion_raises_alerts_only_at_its_question_when_it_hangs_and_after_its_end(machine):
    with locks.hold_project(project := machine(Stage.FOLLOWER, Stage.SOURCE), PROMOTE):
        assert alerted(project) == CODES
        assert alerted(machine(Stage.FOLLOWER, Stage.YIELDED)) == REAL
        assert alerted(project := machine(Stage.PROMOTING, Stage.FOLLOWER)) == REAL
        assert alerted(project, 200) == REAL | {"no-primary", "source-no-primary"}
        assert alerted(project, 24 * 3600) == CODES
        assert alerted(machine(Stage.SOURCE, Stage.FOLLOWER)) == REAL | {"no-primary", "source-no-primary"}
    assert alerted(machine(Stage.FOLLOWER, Stage.YIELDED)) == CODES
    assert alerted(machine(Stage.SOURCE, Stage.FOLLOWER)) == CODES


def test_former_source_is_quiet_only_while_it_hears_of_the_command(machine):
    assert alerted(machine(Stage.YIELDED, Stage.FOLLOWER, work=PROMOTE)) == REAL
    assert alerted(machine(Stage.FOLLOWER, Stage.SOURCE, work=PROMOTE)) == REAL
    assert alerted(machine(Stage.SOURCE, Stage.FOLLOWER, work=PROMOTE)) == CODES
    assert alerted(machine(Stage.YIELDED, Stage.FOLLOWER)) == CODES
    assert alerted(machine(Stage.YIELDED, Stage.FOLLOWER, work=PROMOTE, silent=21)) == CODES


def test_restart_is_announced_until_the_primary_answers(machine):
    project = machine(Stage.SOURCE, Stage.FOLLOWER)
    with guard_hold.hold(project, "restart"):
        announcement.announce_work(project)
    announcement.announce_work(project)
    assert alerted(project) == REAL | {"unreachable", "addon-down"}
    contact = pairing.read_contact(project.records)
    CONTACT.write(project.records, replace(contact, own=replace(contact.own, position=AT)))
    announcement.announce_work(project)
    assert alerted(project) == CODES


def test_note_of_a_stopped_stack_expires_without_the_guard(machine):
    project = machine(Stage.SOURCE, Stage.FOLLOWER)
    state_file.replace(project.records / "guard" / "stopped-with-stack", SYSTEM_CLOCK.now().isoformat())
    announcement.announce_work(project)
    assert planned_work.read(project.records) == STACK_STOPPED
    os.utime(project.records / "link" / "planned-work", (0, time.time() - 50))
    assert planned_work.read(project.records) is None


def test_stack_that_stays_stopped_is_no_lost_machine_until_it_is_silent():
    def seen(**facts):
        contact = contact_of(Stage.FOLLOWER, Stage.SOURCE, work=STACK_STOPPED, **facts)
        found = findings.findings(Pairing(stage=Stage.FOLLOWER, peer="other"), contact, 100, "db1")
        return having(*found, primary=None, source="other")

    run = Run()
    assert run.messages(seen(), 120) == []
    (message,) = run.messages(seen(), 600)
    assert message.title == "shop: other answers, but its database was stopped with the application's stack"
    assert "promote" not in message.body
    assert run.alerts(seen(silent=21), 16) == [("HaopSourceLost", "firing")]


def test_former_source_has_a_message_only_after_a_hand_over(machine):
    project = machine(Stage.FOLLOWER, Stage.SOURCE)
    own = pairing.read(project.records)
    announcement.record_hand_over(project, replace(own, divergence=Divergence(commits=1)))
    announcement.record_hand_over(project, replace(own, stage=Stage.SOURCE))
    announcement.record_hand_over(project, own)
    (event,) = filter(messages.is_notified, project.events())
    assert messages.of_event("shop", event, HEALTHY).kind == "info"


def test_promotion_counts_only_for_a_time(machine):
    project = machine(Stage.SOURCE, Stage.FOLLOWER)
    project.record(PROMOTE, "done", at=SYSTEM_CLOCK.now() - timedelta(hours=2))
    assert [bool(planned_work.promotion_within(project, timedelta(hours=each))) for each in (1, 3)] == [False, True]


def test_offsite_copy_after_a_promotion_keeps_its_time():
    found = (repository.Health(offsite_synced_at=at) for at in (1, 3))
    assert [_without_stale_times(each, 2).offsite_synced_at for each in found] == [None, 3]


def test_promotion_hides_only_the_gap_of_the_other_machines_turn(machine):
    project, now = machine(Stage.SOURCE, Stage.FOLLOWER), SYSTEM_CLOCK.now()
    project.record(PROMOTE, "done", at=now - timedelta(minutes=60))

    def gap(minutes_ago, backup_minutes_ago):
        backup = f"{now.astimezone(UTC) - timedelta(minutes=backup_minutes_ago):%Y%m%dT%H%M%SZ}"
        return ArchiveGap(now - timedelta(minutes=minutes_ago), backup, None)

    of_turn, *own = gap(59, 3000), gap(57, 58), gap(10, 61)
    assert gaps.to_report(project, [of_turn, *own]) == (*own,)


@pytest.mark.parametrize(
    ("code", "during", "position", "left", "is_complete"),
    [
        ("addon-down", Expected(rebuilding=True), None, [], False),
        ("addon-down", NOTHING, AT, ["addon-down"], True),
        ("source-no-primary", NOTHING, AT, [], True),
        ("source-no-primary", NOTHING, None, ["source-no-primary"], True),
    ],
)
def test_findings_of_a_slow_refresh_do_not_outlast_their_cause(code, during, position, left, is_complete):
    status = cluster(primary("db1"), standby("db2"))
    slow = Mock(
        SlowMetrics,
        assessment=Assessment(status, (finding(code),), Health.DEGRADED, {}),
        topology=frozenset((node.name, node.server.role) for node in status.reachable),
        hazards=(),
        expected=during,
    )
    unknown = {"vitals": {}, "paused": False, "events": (), "drilled_at": None, "is_overdue": False}
    contact = contact_of(Stage.FOLLOWER, Stage.SOURCE, position=position)
    snapshot = Snapshot(spec=haop_toml(), status=status, slow=slow, contact=contact, **unknown)
    seen = snapshot.observation
    assert ([each.code for each in seen.findings], seen.complete) == (left, is_complete)
    if during.rebuilding:  # the metrics hold nothing back
        assert (snapshot.findings, snapshot.is_complete) == ((finding(code),), True)


def test_notifier_waits_only_for_a_restart_that_the_guard_has_announced(folder, monkeypatch):
    silence = ConnectionFailed("the guard does not answer")
    monkeypatch.setattr(container, "_SOCKET", folder / "socket")
    monkeypatch.setattr(container._Guard, "page", Mock(side_effect=[silence, HEALTHY.to_json(), silence]))
    guard = container._Guard(lambda: True)
    planned_stop.announce_restart(folder)
    assert guard.observation() == HEALTHY
    os.utime(folder / "restart", (0, time.time() - 30))
    with pytest.raises(ConnectionFailed):
        guard.observation()
