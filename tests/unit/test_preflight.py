"""The preflight's bookkeeping, the exit code of an outcome, and the checks that decide on values."""

from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import MagicMock, Mock

import pytest

from haop.backup.files import choice
from haop.backup.files.emptied import Contents
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.protocol import Snapshot
from haop.backup.files.records import Status
from haop.backup.files.restore import Place
from haop.backup.index_repair import IndexRepair
from haop.clients.docker.other_project import Container
from haop.core.cluster import hazards
from haop.errors import HaopError, Refused
from haop.restore import application, install
from haop.restore.checks import indexes, room, snapshot
from haop.restore.file import PathRestore
from haop.restore.outcome import Check, Kind, Remark, Verdict
from haop.restore.preflight import REQUIRED, Preflight
from haop.system.progress import NO_PROGRESS

MEDIA = Mount(name="media", source="media", location="shop_media")
FOLDER = Mount(name=".", source=".", location="/srv/shop")
UPLOADS = Mount(name="./uploads", source="./uploads", location="/srv/shop/uploads")
MANIFEST = Manifest(project={}, project_name="shop", database="db", user=0, group=0, mounts=(MEDIA, FOLDER, UPLOADS))


class Person:
    def __init__(self, *, can_answer=False, assumes_yes=False):
        self.can_answer, self.assumes_yes = can_answer, assumes_yes
        self.questions, self.warnings = [], []

    def warn(self, message, hint=None):
        self.warnings.append(message)

    def confirm(self, question):
        self.questions.append(question)


def failing():
    raise Refused("cannot use Docker")


def passed(kind, *, without=None):
    checks = Preflight(kind, Person())
    for check in REQUIRED[kind] - {without}:
        checks.run(check, list)
    return checks


@pytest.mark.parametrize(("kind", "check"), [(kind, check) for kind in Kind for check in sorted(REQUIRED[kind])])
@pytest.mark.parametrize("has_failed", [False, True], ids=["skipped", "failed"])
def test_check_that_did_not_run_is_unknown_and_changes_the_code_unless_it_is_a_copy(kind, check, has_failed):
    assert passed(kind).outcome([]).exit_code == 0
    checks = passed(kind, without=check)
    if has_failed:
        checks.run(check, failing)
    outcome = checks.outcome([])
    assert [(each.check, each.verdict) for each in outcome.remarks] == [(check, Verdict.UNKNOWN)]
    assert (outcome.exit_code, outcome.document()["complete"]) == (0 if kind is Kind.COPY else 3, False)


def test_full_disk_refuses_and_one_that_reports_no_size_is_unknown():
    def verdicts(size_bytes):
        checks, cluster = Preflight(Kind.TABLE, Person()), Mock()
        cluster.runtime.disk.return_value = Mock(free_bytes=0, size_bytes=size_bytes)
        checks.run(Check.ROOM, lambda: room.for_rows(cluster, 2**30))
        return [each.verdict for each in checks.remarks]

    assert verdicts(0) == [Verdict.UNKNOWN]
    with pytest.raises(Refused, match="disk would fill"):
        verdicts(2**40)


def test_resumed_restore_starts_no_application_on_an_index_that_is_still_broken():
    checks = Preflight(Kind.MACHINE, Person())
    checks.resumed([])
    assert checks.is_safe_to_start
    checks.resumed([hazards.of_collation(Mock(database="shop"), "db1", "database shop (2.36, now 2.41)")])
    assert not checks.is_safe_to_start


def test_outcome_repeats_a_database_that_the_operator_has_given_up():
    checks, lost = Preflight(Kind.CLUSTER, Person()), "the database 'half' cannot be opened in the restored copy"
    chosen = Mock(missing=None)
    chosen.backup.parent = None
    install.report_remarks(Mock(remarks=[lost], unopened=[lost], choice=chosen), checks, Person())
    assert checks.remarks == [Remark(Verdict.NOTE, lost)]


def test_missing_data_set_the_exit_code_and_next_step():
    checks = passed(Kind.FILE)
    checks.note("the last minute is lost", "do nothing")
    assert (checks.outcome([]).exit_code, checks.outcome([]).next) == (0, None)
    checks.unknown("a doubt", "look")
    checks.missing("a loss", "mend")
    assert (checks.outcome([]).exit_code, checks.outcome([]).next) == (3, "mend")


@pytest.mark.parametrize(("can_answer", "assumes_yes", "count"), [(True, False, 1), (True, True, 0), (False, False, 0)])
def test_only_a_person_is_asked_and_only_once(can_answer, assumes_yes, count):
    person = Person(can_answer=can_answer, assumes_yes=assumes_yes)
    checks = Preflight(Kind.CLUSTER, person)
    checks.confirm()
    checks.run(Check.SNAPSHOT, lambda: [Remark(Verdict.MISSING, "no uploads")])
    checks.confirm()
    checks.confirm()
    assert (len(person.questions), person.warnings, checks.is_safe_to_start) == (count, ["no uploads"], False)


def test_file_of_the_user_is_not_overwritten_even_if_it_is_a_dangling_link(tmp_path):
    checks = Preflight(Kind.MACHINE, Person())
    checks.check_files(None, None, writes=[tmp_path / "prod.yaml"])
    (tmp_path / "prod.yaml").symlink_to("gone")
    with pytest.raises(Refused, match=r"would overwrite .*prod\.yaml"):
        checks.check_files(None, None, writes=[tmp_path / "prod.yaml"])


def test_indexes_of_a_database_that_was_not_examined_are_unknown():
    checks = Preflight(Kind.COPY, Person())
    checks.run(Check.COLLATIONS, lambda: indexes.of_collations(IndexRepair(unexamined=["shop"])))
    assert [each.verdict for each in checks.remarks] == [Verdict.UNKNOWN]


@pytest.mark.parametrize(
    ("problem", "mount", "only", "counts"),
    [
        ("media had 60 files, and was emptied", MEDIA, "", True),
        ("media had 60 files, and was emptied", MEDIA, "2026", True),
        ("media had 60 files, and was emptied", FOLDER, "", False),
        ("./uploads had many files, and is empty", FOLDER, "", True),
        ("./uploads had many files, and is empty", FOLDER, "uploads/a", True),
        ("./uploads had many files, and is empty", FOLDER, "src", False),
        ("open /files/volumes/shop_media/a/b: input/output error", MEDIA, "a", True),
        ("open /files/volumes/shop_media/a/b: input/output error", MEDIA, "c", False),
        ("open /files/volumes/shop_media/a: permission denied", FOLDER, "", False),
        ("900 more files could not be read", MEDIA, "a", True),
    ],
)
def test_problem_of_a_snapshot_counts_unless_it_is_elsewhere(problem, mount, only, counts):
    assert snapshot.problems_of(replace(MANIFEST, problems=(problem,)), mount, only) == [problem] * counts


@pytest.mark.parametrize(
    ("files", "is_doubtful"), [((52, 15), True), ((52, 15, 16), True), ((52, 30), False), ((9, 2), False)]
)
def test_lost_machine_names_an_earlier_snapshot_with_more_than_twice_the_files(files, is_doubtful):
    snapshots = [Snapshot(id=str(at), began=at, ended=at + 0.5, cluster_id="", files=n) for at, n in enumerate(files)]
    found = [
        (each.verdict, each.hint.rpartition(": ")[2])
        for each in snapshot.of_whole(choice.at_time(snapshots, 9), MANIFEST)
    ]
    assert found == [(Verdict.UNKNOWN, snapshot.file_command("PATH", 0.5))] * is_doubtful


def test_last_full_snapshot_is_the_recorded_one_or_else_the_one_before_the_largest_loss():
    files = (50, 60, 0, 3, 2)
    snapshots = [Snapshot(id=str(at), began=at, ended=at + 0.5, cluster_id="", files=n) for at, n in enumerate(files)]
    chosen, problem = choice.at_time(snapshots, 9), "media had many files, and is empty"
    assert snapshot.last_full(chosen, MANIFEST, problem) == 1.5
    assert snapshot.last_full(chosen, replace(MANIFEST, full_at={"media": 2}), problem) == 2
    assert snapshot.last_full(chosen, MANIFEST, "media has become a symbolic link") is None
    assert choice.at_time(snapshots, 1.7).fuller is None


def remarks_on_uploads(monkeypatch, kind, *, created=None, last_commit=900):
    manifest, task = replace(MANIFEST, mounts=(replace(MEDIA, is_data=True), FOLDER)), Mock()
    task.status.read.return_value = Status(contents=(Contents(name="media", files=60, at=1000, is_data=True),))
    task.selection.manifest = task.latest.return_value.manifest = manifest
    monkeypatch.setattr(snapshot, "archive_with_files", bool)
    monkeypatch.setattr(snapshot, "task_of", lambda _: task)
    monkeypatch.setattr(snapshot, "Docker", Mock())
    monkeypatch.setattr(snapshot.volumes, "created_at", lambda _, name: {"shop_media": created}[name])
    commit = datetime.fromtimestamp(last_commit, UTC)
    cluster, recovery = MagicMock(), Mock(choice=Mock(open_ended=False, commit=commit))
    cluster.runtime.state.return_value.other_data = None
    return [*snapshot.of_uploads(cluster, recovery, kind)]


@pytest.mark.parametrize(
    ("created", "verdict"),
    [
        (None, Verdict.MISSING),
        (2000, Verdict.UNKNOWN),
        (10, Verdict.NOTE),
    ],
)
def test_uploads_that_went_with_the_databases_volume_are_no_success(monkeypatch, created, verdict):
    (found,) = remarks_on_uploads(monkeypatch, Kind.FROM_BACKUP, created=created)
    assert (found.verdict, "haop restore file media --to-time" in found.hint) == (verdict, True)
    assert "in no snapshot" not in found.message


@pytest.mark.parametrize("created", [None, 2000])
def test_lost_volume_names_the_uploads_after_its_last_snapshot(monkeypatch, created):
    (found,) = remarks_on_uploads(monkeypatch, Kind.FROM_BACKUP, created=created, last_commit=1270)
    assert f"uploads from {snapshot.moment(1000)} to {snapshot.moment(1270)} are in no snapshot" in found.message


def test_restore_of_earlier_rows_offers_the_files_of_then(monkeypatch):
    (found,) = remarks_on_uploads(monkeypatch, Kind.CLUSTER)
    assert (found.verdict, found.hint.endswith(snapshot.file_command("media", 900))) == (Verdict.NOTE, True)


@pytest.mark.parametrize(
    ("mount", "is_beside", "step"),
    [
        (FOLDER, True, "second stack"),
        (UPLOADS, True, "--replace"),
        (MEDIA, True, "--replace"),
        (MEDIA, False, "None"),
    ],
)
def test_copy_beside_a_mount_ends_with_the_step_that_uses_it(monkeypatch, tmp_path, mount, is_beside, step):
    done = Mock(kept=(), has_other_name=False, files=3)
    monkeypatch.setattr("haop.backup.files.restore.run", lambda *_, **__: done)
    chosen = choice.Choice(Snapshot(id="1", began=1, ended=2, cluster_id="", files=3))
    planned = PathRestore(
        records=tmp_path,
        project=None,
        request=Mock(path=mount.name),
        repository=Mock(),
        container=Mock(),
        chosen=chosen,
        manifest=MANIFEST,
        place=Place(mount, f"{mount.location}.restored", {}),
        site=None,
        is_beside=is_beside,
    )
    assert step in str(planned.run(Preflight(Kind.FILE, Person()), NO_PROGRESS).next)


def test_application_that_cannot_be_listed_is_unknown(monkeypatch):
    checks = Preflight(Kind.CLUSTER, Person())
    monkeypatch.setattr(application.compose_service, "of", Mock(side_effect=HaopError("no answer")))
    assert application.running(Mock(), checks) is None
    assert [each.verdict for each in checks.remarks] == [Verdict.UNKNOWN]


@pytest.mark.parametrize(
    ("after", "problem"),
    [
        ([Container(id="1", service="app")], None),
        ([Container(id="1", service="app", state="exited")], "app has ended with exit code 0"),
        ([], "app has no container"),
    ],
)
def test_service_that_ran_before_the_restore_must_run_after_it(monkeypatch, after, problem):
    checks = Preflight(Kind.CLUSTER, Person())
    monkeypatch.setattr(application, "_RECOVERY_SECONDS", 0)
    monkeypatch.setattr(application.other_project, "opened", lambda _: nullcontext(Mock(containers=lambda: after)))
    application.verify(application.RunningApplication("shop", {"app"}), checks, NO_PROGRESS)
    assert [each.message.partition(": ")[2] for each in checks.remarks] == [problem] * bool(problem)
