"""Every record of unfinished work: damage is one clear error, and each hint names a command that is allowed."""

import json
import re
from unittest.mock import Mock

import pytest

from haop.application import adoption_record
from haop.backup import commands as backup_commands
from haop.backup import feature as backup_feature
from haop.core.operations import status
from haop.core.operations.init import InitOptions, initialise
from haop.core.project import intent, load, moved, unfinished
from haop.core.state.records import replacement
from haop.core.state.records.move import Departure
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up
from haop.upgrade import records as upgrade
from haop.upgrade.records import Phase, Programs

FILES = (
    "moved.json", "arriving.json", "adopt.json", "upgrade.json", "upgrade-minor.json", "replaced.json",
    "restore-from.json",
)  # fmt: skip
DAMAGE = (
    b"",
    b"{",
    b"null",
    b"7",
    b"\xff",
    b"[1]",
    b'{"to": 1, "phase": "x", "by": [], "collations": 3}',
    b"[" * 10**5,
)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    root = initialise(tmp_path_factory.mktemp("records") / "shop", InitOptions(runtime="local")).project.root
    config = root / "haop.toml"
    text = config.read_text().replace('runtime = "local"', 'runtime = "compose"')
    config.write_text(re.sub(r'(?m)^name = "db1".*', r'\g<0>\nvolume = "data"', text))
    return load(root)


@pytest.fixture
def project(shared):
    yield shared
    for name in (*FILES, "open.json"):
        (shared.dot_haop / name).unlink(missing_ok=True)


def begin_upgrade(project, phase, *, after=18):
    begun = upgrade.UpgradeRecord(
        phase=phase, before=Programs(17), after=Programs(after), primary="db1", by_dump=True, update_extensions=True
    )
    upgrade.write(project, begun, phase)


def begin_adoption(project, **steps):
    taken = adoption_record.AdoptedVolume(volume="data", mount="/data", before=".", after="17")
    dump = adoption_record.Dump(version="14", restart="no", outage_seconds=1)
    adoption_record.AdoptionRecord(container="db", id="1", taken=taken, accounts=(), undo=(), dump=dump).save(
        project.root, **steps
    )


STATES = {
    **{f"upgrade {phase}": lambda project, phase=phase: begin_upgrade(project, phase) for phase in Phase},
    "dump": lambda project: begin_upgrade(project, Phase.STARTING, after=17),
    "minor upgrade": lambda project: upgrade.write_minor(project, set()),
    "adoption": begin_adoption,
    "switched adoption": lambda project: begin_adoption(project, moved=True),
    "undo": lambda project: begin_adoption(project, released=True),
    "move": lambda project: moved.set_departure(project, Departure("/elsewhere", "db1", "0/1")),
    "restore": lambda project: replacement.begin(project, "restore"),
    "switchover": lambda project: intent.begin(project, "switchover", "db1"),
    "drill": lambda project: intent.begin(project, "drill failover", "db1"),
}


@pytest.mark.parametrize("second", ["restore", "switchover", "minor upgrade"])
@pytest.mark.parametrize("first", STATES)
def test_hints_name_only_commands_that_are_allowed(project, first, second):
    STATES[first](project)
    STATES[second](project)
    other = Finding(
        code="no-primary", severity=Severity.ERROR, message="", hint=Hint("haop up, or haop failover", "up", "failover")
    )
    found = unfinished.with_usable_hints(project, [other, *unfinished.findings(project)])
    commands = [each for finding in found for each in re.findall(r"haop (?!-C)(\w+(?: --undo)?)", finding.hint or "")]
    assert commands
    for command in commands:
        unfinished.require_allowed(project, command, changing=True)


@pytest.mark.parametrize(
    ("state", "node", "hint", "expected"),
    [
        ("drill", "db1", "haop rejoin db1", "repair the cluster: haop drill heal"),
        ("switchover", "db1", "haop rejoin db1", "repair the cluster: haop up"),
        ("restore", "db2", "haop rejoin db2", "complete it: haop up"),
        ("drill", "db1", "haop rebuild db1", "haop rebuild db1"),
        ("drill", "db2", "haop rejoin db2", "haop rejoin db2"),
    ],
)
def test_node_that_an_interrupted_command_has_left_fenced_needs_only_its_repair(project, state, node, hint, expected):
    STATES[state](project)
    fenced = Finding(code="fenced", severity=Severity.ERROR, node=node, message="", hint=Hint(hint, hint.split()[1]))
    assert unfinished.with_usable_hints(project, [fenced, *unfinished.findings(project)])[0].hint == expected


def test_adoption_that_has_moved_the_data_is_completed_by_adopt_and_not_by_up(project):
    STATES["switched adoption"](project)
    absent = Finding(code="unreachable", severity=Severity.ERROR, node="db2", message="", hint=only_up())
    found = unfinished.with_usable_hints(project, [absent, *unfinished.findings(project)])
    assert [each.hint for each in found] == [f"complete it: haop adopt db {project.root}"] * 2
    assert found[1].severity is Severity.INFO, "a cluster that works keeps its exit code"
    unfinished.require_allowed(project, "up", changing=True)
    begin_adoption(project, moved=True, done=True)
    assert not list(unfinished.findings(project))


@pytest.mark.parametrize("damage", DAMAGE, ids=range(len(DAMAGE)))
@pytest.mark.parametrize("name", FILES)
def test_damaged_record_is_one_clear_error(project, haop, name, damage):
    project.dot_haop.mkdir(exist_ok=True)
    (project.dot_haop / name).write_bytes(damage)
    done = haop("-C", str(project.root), "up")
    assert (done.code, done.err.count("error:")) == (2, 1)
    assert f"{name} is damaged" in " ".join(done.err.split())
    assert [each.code for each in unfinished.findings(project)] == ["record-damaged"]


def test_records_of_earlier_releases_open(project):
    project.dot_haop.mkdir(exist_ok=True)
    (project.dot_haop / "upgrade-minor.json").write_text('[["shop", 100]]')
    programs = {"postgres": 16, "image": None, "bindir": None}
    old = {"phase": "done", "before": programs, "after": programs | {"postgres": 17}, "primary": "db1"}
    old |= {"by_dump": False, "update_extensions": True, "started_at": None, "has_returned": False}
    (project.dot_haop / "upgrade.json").write_text(json.dumps(old))
    assert upgrade.read_minor(project) == {("shop", 100)}
    assert upgrade.read(project).unused_data == "the data of PostgreSQL 16"


def test_declared_command_decides_and_not_the_text(project):
    STATES["undo"](project)
    assert unfinished.usable_hint(project, Hint("start the nodes", "up")) == "complete it: haop adopt --undo"
    assert unfinished.usable_hint(project, "delete /srv/haop up") == "delete /srv/haop up"


def test_stored_hint_of_a_failed_step_still_leads_out(project):
    failures = {replacement.Task.ARCHIVE: replacement.Failure("no disk", Hint("mount it; then: haop up", "up"))}
    replacement.write(project, replacement.Replacement(by="restore", tasks=tuple(failures), failures=failures))
    STATES["undo"](project)
    found = unfinished.with_usable_hints(project, [*unfinished.findings(project)])
    assert [each.hint for each in found if each.code == "step-failed"] == ["complete it: haop adopt --undo"]


@pytest.mark.parametrize(("state", "restorable", "warnings"), [
    (None, True, ["no WAL is archived", "have no backup"]), ("streaming", False, ["have no backup"]),
    ("streaming", True, []),
])  # fmt: skip
def test_failed_step_is_only_a_note_once_its_result_is_observed(project, monkeypatch, state, restorable, warnings):
    failures = dict.fromkeys((replacement.Task.ARCHIVE, replacement.Task.BACKUP), replacement.Failure("no disk", "up"))
    replacement.write(project, replacement.Replacement(by="move", tasks=tuple(failures), failures=failures))
    monkeypatch.setattr(backup_feature, "archives", lambda _: {"backup": Mock(slots=["haop_archive"])})
    monkeypatch.setattr(backup_commands, "health", lambda *_: Mock(restorable=restorable))
    observed, recorded = Mock(sender=lambda _: state and Mock(state=state)), tuple(unfinished.findings(project))
    found = status._after_recovered_tasks(Mock(project=project), observed, recorded, [backup_feature.FEATURE])
    left = [each.message for each in found if each.severity != "info"]
    assert (len(found), len(left)) == (2, len(warnings))
    assert all(words in message for words, message in zip(warnings, left, strict=True))
