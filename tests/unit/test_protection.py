"""The five answers with which `haop doctor` begins."""

import re
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.application import data_mounts
from haop.application.declared import ComposeLocation, DeclaredMount, DeclaredProject
from haop.application.mount_limits import MountLimits
from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.backup.config import Archive, Offsite
from haop.backup.repository import Health
from haop.cli.output import doctor
from haop.diagnostics.doctor.examination import judge
from haop.diagnostics.doctor.facts import ProtectionFacts
from haop.diagnostics.doctor.gather_files import unsynced_names
from haop.diagnostics.doctor.protection import answers
from haop.model.config.sections import GuardSpec
from haop.model.finding import Gap
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from tests.unit.samples.doctor_facts import container, healthy_facts, spec, status_finding

DRILLED = datetime(2026, 1, 31, 12, tzinfo=UTC)
SIDECARS = {"backup": Archive(repository="/mnt/backups"), "offsite": Offsite(store="bucket")}
WORKING = ProtectionFacts(backups=Health(offsite_synced_at=DRILLED), notifier=None, proofs={"kill": DRILLED})
ALL = {"crashed_server", "reboot", "dropped_table", "lost_machine", "message"}


def protected():
    facts = replace(spec(sidecars=SIDECARS)(healthy_facts("compose")), protection=WORKING)
    return store(OffsiteAnswer.NOT_YET_PROVED, next_step="haop drill restore --offsite")(facts)


def store(answer, **values):
    verdict = answer and OffsiteVerdict(answer=answer, **values)
    return lambda facts: replace(facts, assessment=replace(facts.assessment, offsite=verdict))


def without_nodes(facts):
    return replace(facts, assessment=replace(facts.assessment, status=replace(facts.status, nodes=())))


def seen(**values):
    return lambda facts: replace(facts, protection=replace(facts.protection, **values))


@pytest.mark.parametrize(
    ("change", "unprotected"),
    [
        (lambda facts: facts, set()),
        (status_finding("guard-absent"), {"crashed_server"}),
        (status_finding("guard-paused"), {"crashed_server", "reboot"}),
        (status_finding("not-examined"), {"crashed_server"}),
        (spec(guard=GuardSpec(enabled=False)), {"crashed_server", "reboot"}),
        (container("db2", restart="no"), {"reboot"}),
        (container("db2", running=False), {"reboot"}),
        (seen(boot=("nothing starts the guard", "haop guard install")), {"reboot"}),
        (spec(sidecars={}), {"dropped_table", "lost_machine"}),
        (seen(backups=Health(restorable=False)), {"dropped_table"}),
        (seen(backups=Gap("no answer")), {"dropped_table"}),
        (status_finding("backup-behind", "backup"), {"dropped_table"}),
        (spec(sidecars={"backup": SIDECARS["backup"]}), {"lost_machine"}),
        (store(OffsiteAnswer.NO, why="denied", next_step="haop up"), {"lost_machine"}),  # see test_offsite_verdict.py
        (seen(notifier=("the guard does not run", "haop up")), {"message"}),
        (without_nodes, ALL),
    ],
)
def test_an_answer_is_no_with_a_next_step_unless_its_protection_was_seen_to_work(change, unprotected):
    found = [answer for answer in answers(change(protected())) if not answer.is_protected]
    assert {answer.key for answer in found} == unprotected
    assert all(answer.why and answer.next_step for answer in found)


@pytest.mark.parametrize(
    ("change", "shown", "document"),
    [
        (
            store(OffsiteAnswer.PROVED, proved_at=DRILLED),
            "yes  .*proved on 2026-0",
            (True, "proved", DRILLED.isoformat()),
        ),
        (lambda facts: facts, "not yet proved  .*drill restore --offsite", (True, "not yet proved", None)),
        (store(OffsiteAnswer.NO, why="no backup", next_step="wait"), "no   no backup", (False, "no", None)),
    ],
)
@pytest.mark.parametrize(("runtime", "key"), [("compose", "lost_machine"), ("hosts", "offsite_store")])
def test_only_a_proof_of_the_store_says_yes(change, shown, document, runtime, key):
    facts = healthy_facts(runtime)
    nodes = tuple(replace(node, host=node.name) for node in facts.spec.nodes) if facts.spec.hosts else facts.spec.nodes
    facts = spec(sidecars=SIDECARS, nodes=nodes)(facts)
    examination = judge(
        change(replace(facts, assessment=replace(facts.assessment, offsite=protected().assessment.offsite)))
    )
    answer = doctor.document(examination, ())["protection"][key]
    assert (answer["protected"], answer["answer"], answer["proved_at"]) == document
    lines = (str(each) for each in doctor.report(examination).renderables)
    assert any(re.search(f"(lost machine|the store): +{shown}", each) for each in lines)


def test_a_yes_has_the_date_of_its_drill_or_names_the_drill():
    document = doctor.document(judge(protected()), ())["protection"]
    assert document.keys() == ALL
    assert document["crashed_server"] == {
        "protected": True,
        "answer": "proved",
        "why": None,
        "next": None,
        "proved_at": DRILLED.isoformat(),
    }
    assert (document["reboot"]["proved_at"], document["reboot"]["next"]) == (None, "haop drill run power-cut")


@pytest.mark.parametrize(
    ("files", "text"),
    [
        (("uploads", "./media"), "no copy has the application's files in uploads, ./media"),
        (Gap("unknown", applies=False), "haop has no copy of the application's files, such as uploads"),
        (Gap("bad YAML"), "haop cannot tell which files of the application have no copy: bad YAML"),
    ],
)
@pytest.mark.parametrize("sidecars", [SIDECARS, {}])
def test_lost_machine_names_the_files_without_a_copy(files, text, sidecars):
    facts = spec(sidecars=sidecars)(seen(uncopied_files=files)(protected()))
    assert doctor.document(judge(facts), ())["protection"]["lost_machine"]["why"].endswith(f"; {text}")


@pytest.mark.parametrize(
    ("copied", "exclude", "expected"),
    [
        (None, [], ["uploads", "./media"]),
        (["/srv/shop"], [], ["uploads"]),
        (["/srv/shop", "uploads"], [], []),
        (["/srv/shop", "uploads"], ["./media", "uploads/raw"], ["uploads/raw", "./media"]),
    ],
)
def test_mount_has_no_copy_unless_the_follower_copies_it(copied, exclude, expected):
    sources = {"uploads": "/up", "./media": "/media", "/etc/ssl": "/ssl", "": "/cache", "/home/ann": "/ann"}
    mounts = [DeclaredMount(service="web", source=source, target=target) for source, target in sources.items()]
    mounts += [DeclaredMount(service="web", source="/srv/key", target="key", is_file=True)]
    mounts += [DeclaredMount(service="db", source="data", target="/data")]
    stack = DeclaredProject(project="shop", mounts=tuple(mounts), services={"web": {}})
    limits = MountLimits(
        folder="/srv/shop", closed={}, system=["/etc"], homes=["/home/ann"], volume_prefixes=(), bound={}
    )
    places = copied and SyncedMounts(
        places=[SyncedMount(name=each, location=each) for each in copied], user=0, group=0, private=()
    )
    found = data_mounts.classify_mounts(stack, ComposeLocation("/srv/shop", "shop"), limits, [])
    assert unsynced_names(*found, places, exclude) == (*expected, "/cache of web", "/home/ann", "/srv/key")
