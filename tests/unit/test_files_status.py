"""The age of the follower's files on its way through the two links, and what is said of it."""

import json
import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.core.state.records import pairing
from haop.core.state.records.pairing import Contact, Pairing, Position, Report, Stage
from haop.model.application_report import FilesReport, FileSyncStatus, HeldDeletion, Obstacle
from haop.model.finding import Severity
from haop.monitoring.alerts import alert_of
from haop.monitoring.observation import Observation
from haop.monitoring.tracker import Tracker
from haop.steps.file_sync import sync_status
from haop.steps.follow import findings
from haop.steps.follow.config import SETTINGS
from haop.steps.follow.exchange import Exchange
from haop.steps.peer import channel

NOW = 10_000
FRESH = FileSyncStatus(term=1, since=0, copied_at=NOW - 30, source_time=86400)
both_machines = pytest.mark.parametrize("stage", [Stage.SOURCE, Stage.FOLLOWER])


def found_on(stage, *, silent=0, **changes):
    position = Position(system="1", version=180001, timeline=1, lsn=1, is_streaming=True)
    source = Report(stage=Stage.SOURCE, term=1, position=position)
    files = FilesReport(state=replace(FRESH, **changes), container="shop-files", at=NOW)
    follower = replace(source, stage=Stage.FOLLOWER, files=files)
    own, theirs, now = (follower, source, NOW) if stage is Stage.FOLLOWER else (source, follower, NOW + 3600)
    contact = Contact(at=now, peer="other", own=own, theirs=theirs, seen_at=now - silent)
    return [*findings.findings(Pairing(stage=stage, peer="other", term=1), contact, now, "db1")]


@both_machines
@pytest.mark.parametrize(
    ("changes", "is_old"),
    [
        ({}, False),
        ({"obstacle": Obstacle.SOURCE}, False),
        ({"copied_at": NOW - 121}, True),
        ({"copied_at": NOW - 300, "advanced_at": NOW}, False),
        ({"copied_at": NOW - 601, "advanced_at": NOW}, True),
        ({"copied_at": None, "since": NOW - 60, "obstacle": Obstacle.APPLICATION}, False),
        ({"copied_at": None, "advanced_at": NOW - 30}, False),
        ({"copied_at": None, "advanced_at": NOW - 121}, True),
        ({"copied_at": None, "advanced_at": NOW, "obstacle": Obstacle.DISK}, True),
    ],
)
def test_old_files_raise_an_alert_whatever_the_clocks_say(stage, changes, is_old):
    assert [alert_of(each).name for each in found_on(stage, **changes)] == ["HaopFollowerFilesOld"] * is_old


@both_machines
def test_held_deletion_and_a_sqlite_file_that_stays_old_raise_alerts(stage):
    held = (HeldDeletion(place="uploads", path="/places/1", files=200, at=1),)
    old, deleted = found_on(stage, held=held, busy={"./a.db": NOW - 601, "./b.db": NOW - 60})
    assert (alert_of(old).name, alert_of(deleted).name) == ("HaopFollowerFilesOld", "HaopFilesDeleted")
    assert old.message.endswith(": ./a.db")
    assert "shop-files:/places/1" in deleted.hint


def test_open_alert_of_a_cache_does_not_hide_the_loss_of_the_uploads():
    def titles(clock, **counts):
        held = tuple(HeldDeletion(place=name, path="/", files=count, at=1) for name, count in counts.items())
        seen = Observation(machine="second", findings=tuple(found_on(Stage.FOLLOWER, held=held)))
        return [each.title for each in tracker.observed(seen, now, clock)]

    tracker = Tracker("shop", now := datetime.now(UTC))
    assert [len(titles(clock, cache=clock)) for clock in (10, 100, 200)] == [0, 1, 0]
    assert "cache, uploads" in titles(300, cache=200, uploads=40)[0]


def test_each_obstacle_has_its_own_hint():
    hints = {found_on(Stage.SOURCE, copied_at=1, obstacle=each)[0].hint for each in (None, *Obstacle)}
    assert len(hints) == len(Obstacle) + 1


@pytest.mark.parametrize(
    ("stage", "copied_at", "text"),
    [
        (Stage.FOLLOWER, 1, "files here are of 1970-01-02 00:00:00 UTC"),
        (Stage.FOLLOWER, None, "no complete copy"),
        (Stage.SOURCE, 1, "has not answered"),
    ],
)
def test_silent_machine_is_the_only_finding(stage, copied_at, text):
    (found,) = found_on(stage, silent=500, copied_at=copied_at)
    assert text in found.message


@both_machines
def test_notes_change_no_exit_code_and_escape_names(stage):
    notes = found_on(stage, edited=("./a\n\x1b[2J\udcff",), edited_count=3, emptied=("media",), set_aside=("/s/a b",))
    assert [note for note in notes if note.severity is not Severity.INFO or not note.is_optional] == []
    edited, emptied, set_aside = texts = [f"{note.message}; {note.hint}" for note in notes]
    assert all(map(str.isprintable, texts))
    assert r"./a\n\x1b[2J\udcff and 2 more" in edited
    assert "media" in emptied
    assert "docker exec shop-files rm -r '/s/a b'" in set_aside


@pytest.fixture
def exchange(tmp_path, monkeypatch):
    """Starts both links anew, lets them exchange reports, and returns the contacts of the source and the follower."""

    def link(stage, is_on):
        own, records = Pairing(stage=stage, peer="other", peer_certificate="any", term=1), tmp_path / stage
        pairing.write(records, own)
        settings = {"files": {}, "copy_container": "shop-files"} if is_on else {"files": {}}
        (records / SETTINGS).write_text(json.dumps(settings))
        return Exchange(records, records, None, own)

    def run(state, *, is_on=True):
        source, follower = link(Stage.SOURCE, is_on), link(Stage.FOLLOWER, is_on)
        sync_status.write(tmp_path / Stage.FOLLOWER, state)
        monkeypatch.setattr(
            channel, "ask", lambda _, __, request: source.answer(json.loads(channel.encode_line(request)))
        )
        follower.take_turn()
        return [pairing.read_contact(tmp_path / stage) for stage in (Stage.SOURCE, Stage.FOLLOWER)]

    monkeypatch.setattr(Exchange, "observe", lambda _: None)
    return run


def test_age_grows_on_both_machines_without_further_reports(exchange):
    now = time.time()
    contacts = exchange(replace(FRESH, copied_at=now, edited=("\udcff",)))
    assert [each.files_age_seconds(now + 900) for each in contacts] == pytest.approx([900, 900], abs=10)


def test_state_of_an_earlier_term_is_no_copy_and_a_restart_does_not_renew_the_wait(exchange):
    (state,) = {each.files(0).state for _ in range(2) for each in exchange(replace(FRESH, term=0))}
    assert (state.term, state.copied_at) == (1, None)


def test_state_is_ignored_once_the_copy_is_off(exchange):
    exchange(FRESH)
    assert [each.files(0) for each in exchange(FRESH, is_on=False)] == [None, None]
