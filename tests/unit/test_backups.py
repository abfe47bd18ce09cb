"""Restore planning on a model of a backup repository, and the retention of the archive's script."""

import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haop.backup import post_restore
from haop.backup.choice import Scan, Target, choose, find_route, wal_run
from haop.backup.clock_steps import Crossing, candidates
from haop.backup.commit import Commit, Histories
from haop.backup.feature import assess
from haop.backup.recovery import Recovery
from haop.backup.repository import Lineage, Repository, active_lineages, parse, parse_health
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.operations.init import InitOptions, initialise
from haop.core.project import load
from haop.core.state.records import pairing
from haop.errors import HaopError, Refused
from haop.model.finding import Severity
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.restore import concurrent_timelines
from haop.restore.outcome import Kind
from haop.restore.preflight import Preflight
from tests.unit.samples.repository import CHANGES, FIRST, FORK, LAST, NOW, SIZE, backup, listing, seconds, segments

DAY = 24 * 3600


def repository(*more: str) -> Repository:
    return parse(listing(*more))


def health(*more):
    return parse_health(listing(*more))


def at(hour: float) -> Target:
    return Target(time=NOW + timedelta(hours=hour))


def restore_route(found, target):
    return find_route(found, target, NOW + timedelta(hours=20))


def restored_at(hour, timeline, left, *entries):
    """The history file of a timeline that a restore has begun."""
    *before, last = (f"text wal/{timeline:08X}.history {number}\t{lsn}" for number, lsn in entries)
    return [*before, f"{last}\thaop restore at={seconds(hour)} left={left} end={END} writer=- after=-"]


@pytest.mark.parametrize(
    ("target", "backups"),
    [
        (at(1.5), [FIRST]), (at(3), [FIRST, CHANGES]), (at(7), [LAST, FIRST, CHANGES]),
        (Target(), [LAST, FIRST, CHANGES]),
        (Target(name="early"), [FIRST, CHANGES]), (Target(name=FIRST), [FIRST]), (Target(lsn=Lsn(SIZE + 5)), [FIRST]),
    ],
)  # fmt: skip
def test_the_last_full_backup_before_the_target_comes_first(target, backups):
    found = restore_route(repository(), target)
    assert ([each.id for each in found.backups], found.history.timeline) == (backups, 2)


@pytest.mark.parametrize("target", [at(0.5), at(21), Target(lsn=Lsn(5)), Target(lsn=Lsn(99 * SIZE))])
def test_an_unreachable_target_is_refused_with_the_restorable_ranges(target):
    with pytest.raises(Refused) as refused:
        restore_route(repository(), target)
    assert refused.value.hint.count(" to ") == 2


@pytest.mark.parametrize(
    ("hour", "timeline", "backup"), [(7, 2, LAST), (10.9, 2, LAST), (11.5, 3, FIRST), (13, 4, LAST)]
)
def test_target_time_selects_the_timeline_that_was_current_then(hour, timeline, backup):
    """At hour 11 a restore went back to hour 3; at hour 12 another went forward to hour 8."""
    found = repository(
        *restored_at(11, 3, 2, (1, Lsn(3 * SIZE))), *restored_at(12, 4, 3, (1, FORK), (2, Lsn(8 * SIZE)))
    )
    chosen = restore_route(found, at(hour))
    assert (chosen.history.timeline, chosen.backups[0].id) == (timeline, backup)


def restored_once():
    """At hour 11 a restore went back into segment 3, and its timeline has reached segment 6."""
    return repository(*restored_at(11, 3, 2, (1, Lsn(3 * SIZE + 80))), *segments(3, range(3, 7)))


@pytest.mark.parametrize(
    ("lsn", "timeline", "spelling", "history"),
    [
        ("0/3000028", 1, "0/3000028", 3), ("0/3000050", 1, "0/3000050@1", 2), ("0/3000050", 3, "0/3000050@3", 3),
        ("0/4000028", 1, "0/4000028@1", 2), ("0/6000028", 2, "0/6000028@2", 2), ("0/8000028", 2, "0/8000028", 2),
    ],
)  # fmt: skip
def test_spelling_of_a_commit_leads_to_its_history(lsn, timeline, spelling, history):
    found = restored_once()
    assert str(Histories(found).commit(Lsn.parse(lsn), timeline)) == spelling
    assert restore_route(found, Target(before=Commit.parse(spelling))).history.timeline == history


@pytest.mark.parametrize("commit", ["0/6000028", "0/6000028@1", "0/6000028@9"])
def test_missing_or_wrong_timeline_is_refused_with_the_choices(commit):
    with pytest.raises(Refused) as refused:
        restore_route(restored_once(), Target(before=Commit.parse(commit)))
    assert "--before 0/6000028@3 (the current history) or --before 0/6000028@2 (undone by" in refused.value.hint


@pytest.mark.parametrize(("commit", "first"), [("0/7000028", LAST), ("0/7000100", "20261221T190000Z")])
def test_commit_during_a_backup_needs_an_older_backup(commit, first):
    found = repository(*backup(7, 2, end=0x100))
    assert restore_route(found, Target(before=Commit.parse(commit))).backups[0].id == first


@pytest.mark.parametrize(
    ("mark", "backups"),
    [
        (f"{LAST}.unusable a file differs from the manifest", [FIRST, CHANGES]),
        (f"{FIRST}.unusable a file differs from the manifest", [LAST]),
        (f"{LAST}.unusable timeline 2 of the primary ends at 0/6000000, before the end", [FIRST, CHANGES]),
        (f"{CHANGES}.unusable timeline 1 of the primary ends at {FORK}, before the end", [LAST, FIRST, CHANGES]),
    ],
)
def test_a_backup_is_left_out_if_it_or_its_parent_is_damaged_or_its_wal_was_lost(mark, backups):
    assert [each.id for each in restore_route(repository(f"text backups/{mark}"), Target()).backups] == backups


END = Lsn(9 * SIZE + 800)


@pytest.mark.parametrize(
    ("target", "backup", "scan", "more", "missing"),
    [
        (Target(), 0, Scan(end=END), "", None),
        (Target(), 0, Scan(end=END, damaged="X"), "", "WAL segment X is damaged"),
        (Target(), 1, Scan(end=Lsn(5 * SIZE)), "", "WAL segment 000000020000000000000005 is missing"),
        (Target(), 0, Scan(end=END), f"current 1 2 {END}", None),
        (Target(), 0, Scan(end=END), f"current 1 2 {Lsn(END.position + 8)}", "the archive had WAL until"),
        (Target(), 0, Scan(end=END), f"current 1 2 {Lsn(9 * SIZE + 8192)}", None),  # within a record
        (Target(), 0, Scan(end=END), f"current 1 2 {Lsn(11 * SIZE)}", "the archive had WAL until"),
        (Target(), 0, Scan(end=END), f"current 1 1 {Lsn(11 * SIZE)}", None),  # a failover has lost that
        (Target(), 0, Scan(end=END), segments(3, [9])[0], "the history file of timeline 3 is missing"),
        (at(3), 0, Scan(later=Lsn(3 * SIZE)), "", None),
        (at(5.5), 0, Scan(end=Lsn(5 * SIZE)), "", "is missing"),
        (at(8), 0, Scan(end=END, damaged="X", commit=at(8).time), "", None),
        (Target(lsn=END), 0, Scan(end=END, damaged="X"), "", None),
        (Target(lsn=Lsn(END.position + 8)), 0, Scan(end=END), "", "the archived WAL ends at"),
    ],
)
def test_missing_or_damaged_wal_before_the_target_is_reported(target, backup, scan, more, missing):
    found = repository(more)
    chosen = restore_route(found, target)
    used = chosen.backups[backup]
    made = choose(found, chosen, used, wal_run(found, chosen.history, used.start), replace(scan, stop=used.end))
    assert made.missing == missing or missing in made.missing


@pytest.mark.parametrize(("reached", "missing"), [(END, None), (Lsn(7 * SIZE), "the archived WAL ends at 0/7000000")])
def test_timeline_abandoned_by_a_restore_needs_all_its_wal(reached, missing):
    found = repository(*restored_at(11, 3, 2, (1, Lsn(3 * SIZE))))
    chosen = restore_route(found, at(10))
    used = chosen.backups[0]
    scan = Scan(stop=used.end, end=reached)
    assert choose(found, chosen, used, wal_run(found, chosen.history, used.start), scan).missing == missing


@pytest.mark.parametrize("text", ["", "0", "1677"])
def test_a_damaged_segment_size_is_ignored(text):
    assert repository(f"text segment_size {text}").segment_bytes == SIZE


def test_a_recovery_follows_the_timeline_of_its_last_record_and_reads_the_copy_of_the_fork():
    found = repository()
    chosen = restore_route(found, at(4))
    wal = wal_run(found, chosen.history, chosen.backups[0].start)
    assert wal.arguments()[5:] == ["1:1:3", "2:4:4"]
    made = choose(found, chosen, chosen.backups[0], wal, Scan(stop=Lsn(4 * SIZE + 50), later=Lsn(4 * SIZE + 200)))
    assert (made.timeline, made.fork) == (1, "000000020000000000000004:100")


def test_a_backup_whose_own_wal_is_incomplete_is_useless():
    found = repository()
    chosen = restore_route(found, Target())
    used = chosen.backups[0]
    assert choose(found, chosen, used, wal_run(found, chosen.history, used.start), Scan(end=used.start)) is None


def line(name, restored_at, alive, ended=None, **kind):
    restored_at, alive = (hour and NOW + timedelta(hours=hour) for hour in (restored_at, alive))
    return Lineage(name=name, repository=Repository(ended=ended), restored_at=restored_at, last_write=alive, **kind)


@pytest.mark.parametrize(
    ("found", "alive"),
    [
        ([line("first", None, 5), line("recovery", 6, 9)], ["recovery"]),
        ([line("returned", None, 9), line("recovery", 6, 7)], ["returned", "recovery"]),
        ([line("idle", None, 5), line("rehearsal", 6, 9, rehearsal=True)], ["idle", "rehearsal"]),
        ([line("upgraded", None, 8, NOW), line("rehearsal", 6, 7, rehearsal=True)], ["upgraded", "rehearsal"]),
        ([line("first", None, 5), line("clone", 6, 9, split=True)], ["first", "clone"]),
        ([line("first", None, 8), line("rehearsal", 6, 7, rehearsal=True), line("recovery", 9, 10)], ["recovery"]),
    ],
)
def test_a_line_ends_only_when_a_replacement_begins_after_its_last_write(found, alive):
    assert [each.name for each in active_lineages(found)] == alive


@pytest.mark.parametrize(("hours", "scheduled", "codes"), [(25, True, []), (27, True, ["backup-old"]), (27, False, [])])
def test_scheduled_backup_is_old_after_26_hours(hours, scheduled, codes) -> None:
    found = replace(health(), newest=NOW - timedelta(hours=hours))
    assert [finding.code for finding in assess(found, NOW, has_primary=False, scheduled=scheduled)] == codes


def test_archive_health_gives_backup_findings() -> None:
    late = health("failed no space left on device", "free 10 1000")
    found = {
        finding.code: finding for finding in assess(late, NOW + timedelta(hours=11), has_primary=True, scheduled=True)
    }
    assert found.keys() == {"backup-failed", "backup-behind", "backup-disk-full"}
    assert "no space left" in found["backup-failed"].message
    assert not [*assess(health("free 900 1000"), NOW + timedelta(hours=10), has_primary=True, scheduled=True)]
    assert not [*assess(health(), NOW + timedelta(hours=11), has_primary=False, scheduled=True)]
    wal_alone = health(f"copied {seconds(10)}", f"uncopied {seconds(9)} AccessDenied")
    (finding,) = assess(wal_alone, NOW + timedelta(hours=10), has_primary=True, scheduled=True)
    assert (finding.code, "AccessDenied" in finding.message) == ("offsite-failed", True)
    none = health("restorable")
    assert [f.severity for f in assess(none, NOW + timedelta(hours=10), has_primary=True, scheduled=True)] == [
        Severity.INFO
    ]
    assert [f.severity for f in assess(none, NOW + timedelta(hours=10), has_primary=True, scheduled=False)] == [
        Severity.ERROR
    ]


@pytest.mark.parametrize(
    ("lines", "codes"),
    [
        (["restorable", "unreached yes"], ["backup-none"]),  # although the schedule will take a backup
        ([f"current {seconds(12)}"], ["backup-behind"]),  # the clock was set back since
        ([f"copied {seconds(12)}"], ["offsite-failed"]),
    ],
)
def test_backups_that_do_not_reach_the_present_are_an_error(lines, codes):
    found = [*assess(health(*lines), NOW + timedelta(hours=10), has_primary=True, scheduled=True)]
    assert [(each.code, each.severity) for each in found] == [(code, Severity.ERROR) for code in codes]


def test_period_before_a_gap_ends_with_its_recorded_commit_also_in_a_store():
    commit = NOW + timedelta(hours=3, minutes=20, microseconds=98000)
    found = parse(listing(f"text gaps {seconds(6)} {CHANGES} 6 {commit:%Y-%m-%dT%H:%M:%S.%f}", "text gaps torn"))
    assert [each.end for each in found.ranges] == [commit, NOW + timedelta(hours=10)]
    assert datetime.fromisoformat(str(found.ranges[0]).partition(" to ")[2]) == commit

    # A restore to before the gap has made the history continuous, and the gap's times are in the abandoned one.
    gap = f"text gaps {seconds(4)} {CHANGES} 6 {commit:%Y-%m-%dT%H:%M:%S.%f}"
    restored = parse(listing(*segments(2, [5]), gap, f"text undone {seconds(3)} {seconds(5)} 1"))
    first, second = restored.ranges
    assert (first.end, second.begin) == (commit, NOW + timedelta(hours=5))


@pytest.mark.parametrize(
    ("minutes", "points"),
    [
        ([1, 11, 12], [1]),
        ([1, 2], [None]),
        ([1, 10.01, 9.99, 10.02], [1]),  # concurrent commits
        ([1, 120, 3, 11], [1, 3]),  # the clock was ahead for a while
        ([1, 120, 11], [1, 2]),  # and the next commit is after the target
        ([1, 120, 3], [1, None]),
        ([1, 600], [1, None]),  # no commit has followed the correction
        ([1, 11, -120, 14], [1, 3]),  # the clock was behind for a while
        ([1, 11, 120, 13], [1]),  # the wrong time came after the target
        ([1, 120, 3, 120, 5, 11], [1, 3, 5]),
    ],
)
def test_each_passage_of_a_time_target_is_a_candidate(minutes, points):
    commits = [Crossing(Lsn(at + 1), NOW + timedelta(minutes=each), None) for at, each in enumerate(minutes)]
    found = candidates(commits, NOW + timedelta(minutes=10), NOW + timedelta(minutes=200))
    assert found == [None if at is None else commits[at] for at in points]


def test_time_target_fetches_the_wal_in_which_a_clock_may_have_been_ahead():
    def fetched(target):
        calls, service = [], Mock()
        service.scan.return_value = Scan(stop=Lsn(7 * SIZE), later=Lsn(7 * SIZE + 100))
        service.run.return_value = ""
        Recovery(service, parse(listing(*segments(2, [5]))), target, fetch=lambda _, first: calls.append(first))
        return calls

    assert fetched(Target(time=NOW + timedelta(hours=7))) == [(1, 2)]
    assert fetched(Target()) == [(2, 6)]


@pytest.fixture(scope="module")
def script() -> Iterator[Path]:
    """The archive's script, as `haop up` renders it."""
    with tempfile.TemporaryDirectory() as folder:
        project = initialise(Path(folder) / "shop", InitOptions(name="shop", runtime="local")).project
        config = project.root / "haop.toml"
        config.write_text(f'{config.read_text()}\n[backup]\nrepository = "{folder}"\n')
        path = Path(folder) / "backup.sh"
        path.write_text(Cluster.of(load(project.root)).stack()["backup.sh"])
        yield path


@st.composite
def histories(draw: st.DrawFn) -> list[tuple[int, int | None, bool, bool]]:
    """Backups, the oldest first: hours ago, the number of an earlier parent, whether kept, whether unusable."""
    ages = sorted(draw(st.sets(st.integers(0, 400), min_size=1, max_size=12)), reverse=True)
    return [
        (
            age,
            draw(st.none() | st.integers(0, number - 1)) if number else None,
            draw(st.booleans()),
            draw(st.booleans()),
        )
        for number, age in enumerate(ages)
    ]


@settings(max_examples=60, deadline=None)
@given(histories(), st.integers(0, 400), st.integers(1, 4))
def test_retention_keeps_parents_and_the_whole_recovery_window(
    script: Path, backups: list[tuple[int, int | None, bool, bool]], keep: int, minimum: int
) -> None:
    now = datetime.now(UTC) - timedelta(minutes=30)  # so that no age is the limit itself
    names = [f"{now - timedelta(hours=age):%Y%m%dT%H%M%SZ}" for age, *_ in backups]
    with tempfile.TemporaryDirectory() as folder:
        for name, (_, parent, kept, unusable) in zip(names, backups, strict=True):
            home = Path(folder) / "backups" / name
            home.mkdir(parents=True)
            home.with_name(f"{name}.info").write_text(
                f"{name} {'-' if parent is None else names[parent]} 1 0/1 0/2 9 1\n"
            )
            for mark in ("keep",) * kept + ("unusable",) * unusable:
                home.with_name(f"{name}.{mark}").touch()
        Path(folder, "passfile").touch()
        environment = {
            "HAOP_REPOSITORY": folder,
            "HAOP_SECRETS": folder,
            "HAOP_KEEP": str(keep * 3600),
            "HAOP_MINIMUM": str(minimum),
            "PATH": "/usr/bin:/bin",
        }
        done = subprocess.run(
            ["sh", script, "prune", "doomed"], env=environment, capture_output=True, text=True, check=True
        )
    left = [number for number, name in enumerate(names) if name not in done.stdout.split()]
    parents = [parent for _, parent, *_ in backups]
    usable: list[bool] = []
    for _, parent, _, unusable in backups:
        usable.append(not unusable and (parent is None or usable[parent]))
    assert all(parents[number] is None or parents[number] in left for number in left)
    assert {number for number, (age, _, kept, _) in enumerate(backups) if kept or age < keep} <= {*left}
    if before := [number for number, (age, *_) in enumerate(backups) if usable[number] and age >= keep]:
        assert before[-1] in left, "the first moments that are kept need the backup before them"
    assert sum(usable[number] for number in left) >= min(minimum, sum(usable))


def test_after_damaged_data_a_restore_prefers_the_backup_that_passed_if_its_wal_reaches_as_far() -> None:
    found = repository(f"text tried {CHANGES}", f"text unsound {LAST}", *segments(2, [5]))
    path = find_route(found, Target(), NOW)
    assert [(each.id, each.suspect) for each in path.backups] == [(FIRST, False), (LAST, True), (CHANGES, False)]
    assert find_route(found, Target(is_test=True), NOW).backups[0].id == LAST

    def chosen_after(scan):
        scans = iter((scan, Scan(stop=Lsn(9 * SIZE), end=Lsn(9 * SIZE + 8))))
        return Recovery(Mock(scan=lambda _: next(scans)), found, Target()).choice.backup.id

    assert chosen_after(Scan(stop=Lsn(9 * SIZE), end=Lsn(9 * SIZE + 8))) == FIRST
    assert chosen_after(Scan(stop=Lsn(3 * SIZE), end=Lsn(3 * SIZE + 8), damaged="3")) == LAST


@pytest.mark.parametrize("kind", [Kind.COPY, Kind.TABLE])
def test_restore_from_a_chain_is_incomplete_even_if_its_tables_agree_with_their_indexes(kind) -> None:
    checks = Preflight(kind, Mock())
    backup = next(backup for backup in repository().backups if backup.id == CHANGES)
    checks.check_backup(Mock(choice=Mock(backup=backup), mismatched_tables=[], has_compared_tables=True))
    assert checks.outcome([]).exit_code == 3


@pytest.mark.parametrize(("term", "target", "is_named"), [(1, at(-5), True), (0, at(-5), False), (1, Target(), False)])
def test_refused_target_names_the_machine_that_took_the_writes_before(folder, monkeypatch, term, target, is_named):
    pairing.write(folder, pairing.Pairing(stage=pairing.Stage.SOURCE, peer="first", term=term))
    monkeypatch.setattr(BackupService, "all_of", lambda _: [Mock()])
    monkeypatch.setattr(Recovery, "_plan_with_service", Mock(side_effect=Refused("cannot", hint="possible: today")))
    with pytest.raises(Refused) as refusal:
        Recovery.plan_for_running(Mock(project=Mock(records=folder)), target, Mock())
    assert refusal.value.hint.startswith("possible: today")
    assert ("in which first took the writes are on that machine" in refusal.value.hint) == is_named


@pytest.mark.parametrize(("hosts", "target", "is_named"), [(3, at(-5), True), (0, at(-5), False), (3, Target(), False)])
def test_refused_target_names_the_project_from_before_a_move(folder, monkeypatch, hosts, target, is_named):
    monkeypatch.setattr(BackupService, "all_of", lambda _: [Mock()])
    monkeypatch.setattr(Recovery, "_plan_with_service", Mock(side_effect=Refused("cannot", hint="possible: today")))
    cluster = Mock(project=Mock(records=folder))
    cluster.project.spec.hosts = [Mock()] * hosts
    with pytest.raises(Refused) as refusal:
        Recovery.plan_for_running(cluster, target, Mock())
    assert ("old project's folder: haop copy" in refusal.value.hint) == is_named


@pytest.mark.parametrize(("form", "fetches"), [(".zst", 0), (".gz", 1)])
def test_restore_fetches_the_wal_of_past_failovers_only_from_a_store_of_format_2(form, fetches):
    """Timeline 1 goes on in zstd after its fork, as it would after an upgrade of haop."""
    forks = [f"text wal/00000003.history {line}\t{Lsn(FORK.position + line)}\tpromoted" for line in (1, 2)]
    wal = [*segments(1, range(4), form=form), *segments(1, [4, 5]), *segments(2, [4]), *segments(3, [4, 5])]
    found, service, store = parse([*forks, *wal]), Mock(), Mock()
    service.scan.return_value = Scan()
    recovery = Mock(
        service=service, repository=found, route=Mock(history=found.history, lsn=None), choice=Mock(end=Lsn(6 * SIZE))
    )
    assert concurrent_timelines.find(recovery, store.fetch, is_in_store=True) == ()
    assert (store.fetch.call_count, service.scan.call_count) == (fetches, 2 * fetches)


def test_zstd_that_another_cluster_wrote_after_its_fork_does_not_date_a_later_fork():
    forks = [f"text wal/00000003.history {line}\t{Lsn(at * SIZE + 100)}\tpromoted" for line, at in ((1, 4), (2, 8))]
    wal = [*segments(1, range(5), form=".gz"), *segments(1, [6]), *segments(2, range(4, 9), form=".gz")]
    found = parse([*forks, *wal, *segments(3, [8])])
    assert [concurrent_timelines._is_after_format_2(found, fork) for fork in found.history.forks] == [False, False]


def test_hint_names_the_backup_service_that_has_ended(monkeypatch):
    states = {"backup": State.RUNNING, "backup-h2": State.STOPPED}
    cluster = MagicMock(runtime=Mock(state=lambda name: Mock(state=states[name])))
    services = [SimpleNamespace(name=name, cluster=cluster, archive=Mock(slots=[name])) for name in states]
    monkeypatch.setattr(BackupService, "all_of", lambda *_, **__: services)
    with pytest.raises(HaopError) as error:
        post_restore.await_archive(cluster)
    assert error.value.hint == "see why: haop logs --node backup-h2"
