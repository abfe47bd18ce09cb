"""The plan of an adoption fits a terminal of 80 by 24, and its notes and last lines are true."""

import tomllib
from dataclasses import replace
from math import ceil
from types import SimpleNamespace

import pytest

from haop.application.adoption_record import Mount
from haop.cli.commands.files_option import FilesSetup
from haop.cli.output import adopt as results
from haop.cli.output.cluster import connection_lines
from haop.core.operations.init import Protection, write_project
from haop.core.operations.status import Assessment
from haop.core.project import load
from haop.errors import HaopError
from haop.model import catalogue
from haop.model.finding import Finding, Severity
from haop.model.health import Health
from haop.model.wrapping import wrap
from haop.steps.adoption import adopt, lost_folder, plan, summary
from haop.steps.adoption.rules import Choices, build_plan
from tests.unit.samples.adoption import FOLDER, NAME, STACK, adoption
from tests.unit.samples.old_container import OLD, SERVER

ANONYMOUS = "0f" * 32
LONG = replace(
    OLD,
    name=f"{STACK}-postgresql-1",
    stack=STACK,
    mounts=(Mount(f"{FOLDER}/postgres", SERVER.data),),
    neighbours=(f"{STACK}-web-1", f"{STACK}-worker-1", f"{STACK}-backup-1"),
    backup_containers=(f"{STACK}-backup-1",),
    volume_readers=(f"{STACK}-restic-1",),
    is_public=True,
    memory=2**30,
)
TUNED = replace(SERVER, settings={"synchronous_commit": "off", "work_mem": "8MB"}, tls=True)
BRIEFS = {note.code: note.brief for note in catalogue.adoption_remarks("notes") if note.brief}


def rows(text):
    return sum(max(1, ceil(len(row) / 80)) for row in wrap(text, 80).splitlines())


@pytest.fixture
def planning(monkeypatch, folder):
    """Lets the command find this plan, without Docker."""

    def use(made):
        monkeypatch.setattr(lost_folder, "find_lost_folder", lambda *_: None)
        monkeypatch.setattr(FilesSetup, "choose", lambda *_: None)
        monkeypatch.setattr(plan, "plan", lambda *_: (folder / NAME, made))

    return use


@pytest.mark.parametrize("dump", [False, True], ids=["same version", "dump"])
@pytest.mark.parametrize("in_place", [False, True], ids=["container", "service"])
@pytest.mark.parametrize(
    ("old", "server"),
    [(OLD, SERVER), (LONG, TUNED), (replace(LONG, mounts=(Mount(ANONYMOUS, SERVER.data, anonymous=True),)), TUNED)],
    ids=["usual", "folder", "anonymous"],
)
def test_plan_fits_one_screen_with_every_note_on_a_risk(old, server, in_place, dump):
    protection = Protection(f"/mnt/backups/{STACK}", is_same_disk=True, alerts="slack://secret")
    made = plan.with_protection(adoption(old, server, in_place=in_place, dump=dump), protection)
    text = "\n".join(results.short_plan(made, None, "haop" if in_place else f"haop -C {NAME}", NAME).text)
    command, questions, long_answer, steps = 1, 3 + in_place, 1, 2 * dump
    assert command + questions + long_answer + steps + rows(text) <= 24, wrap(text, 80)
    codes = {each.code for each in made.remarks}
    assert {code for code in codes if f"- {code}: " in text} == codes & BRIEFS.keys()
    for words in ("unavailable for", "same-disk", "adopt --undo", "--dry-run"):
        assert words in text


def test_each_brief_note_has_one_row():
    assert [code for code, brief in BRIEFS.items() if len(f"- {code}: {brief}") > 80] == []


def test_a_note_is_whole_if_there_is_room():
    assert "scripts/deploy.sh" in "\n".join(results.short_plan(adoption(), None, "haop", NAME).text)


@pytest.mark.parametrize("command", ["adopt db --dry-run", "adopt db -v", "-v adopt db", "adopt db --dry-run --json"])
def test_options_show_all_notes(haop, planning, command):
    planning(made := adoption(LONG, TUNED))
    assert "superuser-owner" not in haop("adopt", "db").out
    shown = haop(*command.split()).out
    assert [each.code for each in made.remarks if each.message not in shown] == []


@pytest.mark.parametrize(("in_place", "command"), [(True, "haop"), (False, f"haop -C {NAME}")])
def test_plan_without_a_terminal_fits_and_has_the_undo_for_the_present_folder(haop, planning, in_place, command):
    planning(adoption(LONG, TUNED, in_place=in_place))
    done = haop("adopt", "db")
    assert (done.code, rows(done.out + done.err) < 24, f": {command} adopt --undo" in done.out) == (2, True, True), done


@pytest.mark.parametrize(
    ("mounts", "codes"),
    [
        ([("data", SERVER.data), (ANONYMOUS, "/var/lib/postgresql")], {"old-stack"}),
        ([("/srv/data", SERVER.data), (ANONYMOUS, "/var/lib/postgresql")], set()),
        ([(ANONYMOUS, SERVER.data), ("data", "/var/lib/postgresql")], {"old-stack"}),
    ],
)
def test_notes_on_deletion_concern_the_volume_with_the_data(mounts, codes):
    old = replace(OLD, mounts=tuple(Mount(source, at, anonymous=source == ANONYMOUS) for source, at in mounts))
    assert {each.code for each in adoption(old, in_place=False).remarks} & {"old-stack"} == codes


@pytest.mark.parametrize("option", ["--nodes 3", "--backup b", "--name other", "--database other", "--first-port 2000"])
def test_an_option_that_differs_from_the_adopted_cluster_gets_a_warning(haop, folder, planning, option):
    made = adoption(in_place=False)
    write_project(folder / NAME, plan.project_files(made), made.protection)
    planning(replace(made.first_record(), done=True))
    assert haop("adopt", "db", "--nodes", "2", "--name", NAME, "--database", "shop", "--first-port", "15433").code == 0
    done = haop("adopt", "db", *option.split())
    assert (done.code, f"{option.split()[0]} has no effect" in done.err) == (0, True), done


@pytest.mark.parametrize("is_on", [False, True])
def test_last_lines_name_the_protection_and_one_next_step(folder, is_on):
    protection = Protection(str(folder / "backups"), alerts="json://127.0.0.1") if is_on else Protection()
    write_project(folder / NAME, plan.project_files(replace(adoption(), protection=protection)), protection)
    spec, healthy = load(folder / NAME).spec, Assessment(None, (), Health.HEALTHY, {})
    covered, open_risks = "\n".join(summary.lines(spec, healthy, "haop")).split("not protected against")
    for word in ("backups", "alerts"):
        assert (word in covered, word in open_risks) == (is_on, not is_on)
    assert ("haop notify test" in covered) == is_on
    assert open_risks.endswith(": haop drill failover --allow-production")
    degraded = replace(healthy, findings=(Finding(code="unreachable", severity=Severity.WARNING, message="db2"),))
    assert [*summary.lines(spec, degraded, "haop")][1:] == ["next: haop status"]
    unheard = replace(healthy, findings=(Finding(code="nobody-told", severity=Severity.INFO, message="no Apprise"),))
    assert "alerts" not in "\n".join(summary.lines(spec, unheard, "haop")).split("not protected against")[0]


def test_up_offers_an_adopted_application_no_new_address(folder):
    project = write_project(folder / NAME, plan.project_files(adoption()))
    (line,) = connection_lines(SimpleNamespace(project=project))
    assert f"your application to {project.spec.application.service}, as before" in str(line)


def test_notes_and_errors_of_a_container_name_its_folder(haop, planning, monkeypatch):
    def fail(*_):
        raise HaopError("no", hint="see: haop status; to go back: haop adopt --undo")

    planning(adoption(in_place=False))
    monkeypatch.setattr(adopt, "execute", fail)
    done = haop("adopt", "db", "-v", "--yes")
    assert f"after the adoption: haop -C {NAME} doctor" in done.out
    assert f"see: haop -C {NAME} status; to go back: haop -C {NAME} adopt --undo" in done.err


@pytest.mark.parametrize("stops", [False, True])
def test_only_a_no_to_the_stop_with_the_stack_is_written_down(folder, stops):
    choices = Choices(name=NAME, ports=(15433, 15434), in_place=True, stop_with_stack=stops)
    planned = build_plan(OLD, SERVER, choices, SERVER.databases[1], {"shop": "secret"})
    project = write_project(folder / NAME, plan.project_files(planned))
    written = tomllib.loads(project.config)
    assert written["endpoint"].get("stop_with_stack") is (None if stops else False)
    assert ("service" in written["guard"], "environment" in written["cluster"]) == (False, False)
    spec = project.spec
    assert (spec.application.stops_nodes, spec.guard_is_service, spec.environment) == (stops, True, "production")
    assert ("hot-copy" in [remark.code for remark in planned.remarks]) != stops
