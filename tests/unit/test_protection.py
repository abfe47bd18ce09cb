"""The five answers with which `haop doctor` begins."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.backup.config import Archive, Offsite
from haop.backup.repository import Health
from haop.cli.output import doctor
from haop.doctor.examination import judge
from haop.doctor.facts import ProtectionFacts
from haop.doctor.protection import answers
from haop.model.config.sections import GuardSpec
from haop.model.finding import Gap
from tests.unit.test_doctor import container, healthy_facts, spec, status_finding

DRILLED = datetime(2026, 1, 31, 12, tzinfo=UTC)
SIDECARS = {"backup": Archive(repository="/mnt/backups"), "offsite": Offsite(store="bucket")}
WORKING = ProtectionFacts(backups=Health(offsite_synced_at=DRILLED), notifier=None, proofs={"kill": DRILLED})
ALL = {"crashed_server", "reboot", "dropped_table", "lost_machine", "message"}


def protected():
    return replace(spec(sidecars=SIDECARS)(healthy_facts("compose")), protection=WORKING)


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
        (seen(backups=Health(restorable=False)), {"dropped_table", "lost_machine"}),
        (seen(backups=Gap("no answer")), {"dropped_table", "lost_machine"}),
        (status_finding("backup-behind", "backup"), {"dropped_table", "lost_machine"}),
        (spec(sidecars={"backup": SIDECARS["backup"]}), {"lost_machine"}),
        (seen(backups=Health(offsite_error="denied")), {"lost_machine"}),
        (seen(notifier=("the guard does not run", "haop up")), {"message"}),
        (without_nodes, ALL),
    ],
)
def test_an_answer_is_no_with_a_next_step_unless_its_protection_was_seen_to_work(change, unprotected):
    found = [answer for answer in answers(change(protected())) if not answer.is_protected]
    assert {answer.key for answer in found} == unprotected
    assert all(answer.why and answer.next_step for answer in found)


def test_a_yes_has_the_date_of_its_drill_or_names_the_drill():
    document = doctor.document(judge(protected()), ())["protection"]
    assert document.keys() == ALL
    assert document["crashed_server"] == {
        "protected": True,
        "why": None,
        "next": None,
        "proved_at": DRILLED.isoformat(),
    }
    assert (document["reboot"]["proved_at"], document["reboot"]["next"]) == (None, "haop drill run power-cut")
