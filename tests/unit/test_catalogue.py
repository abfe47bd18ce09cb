"""The catalogue of findings agrees with itself, and with the rules in the source."""

import ast
from pathlib import Path

import pytest

import haop
from haop.model import catalogue
from haop.model.finding import Finding, Severity
from haop.monitoring import alerts

ENTRIES = {**catalogue.status_entries(), **catalogue.doctor_entries()}


def test_no_code_has_two_entries():
    assert not catalogue.status_entries().keys() & catalogue.doctor_entries().keys()


def test_every_entry_is_complete_and_names_what_exists():
    for code, entry in ENTRIES.items():
        assert entry.title, code
        assert entry.remedy, code
        assert entry.reason.endswith("."), code
        assert {rule.name for rule in entry.alerts} <= alerts.BY_NAME.keys(), code
        assert {*entry.worsens_to, *entry.covered_by} <= ENTRIES.keys(), code
        assert entry.stops_writes in {None, "always", "on-primary"}, code
        assert entry.needs in catalogue.Needs.__args__, code
        if len(entry.severities) > 1:
            assert all(f"**{severity}" in entry.meaning for severity in entry.severities), code


def test_every_finding_in_the_source_has_a_severity_of_its_entry():
    found = set()
    for path in Path(haop.__file__).parent.rglob("*.py"):
        text = path.read_text()
        for call in ast.walk(ast.parse(text)) if "Finding(" in text else ():
            if isinstance(call, ast.Call) and getattr(call.func, "id", "") == "Finding":
                given = {each.arg: [*ast.walk(each.value)] for each in call.keywords}
                codes = [node.value for node in given.get("code", ()) if getattr(node, "value", None) in ENTRIES]
                names = [node.attr for node in given.get("severity", ()) if isinstance(node, ast.Attribute)]
                found |= {(code, Severity[name]) for code in codes for name in names if name in Severity.__members__}
    assert len(found) > 100
    only_in_an_alert = {("guard-absent", Severity.ERROR), ("guard-stalled", Severity.ERROR)}
    assert {(code, level) for code, level in found if level not in ENTRIES[code].severities} == only_in_an_alert


@pytest.mark.parametrize("code", [code for code, entry in ENTRIES.items() if entry.alerts])
def test_finding_raises_the_alert_that_its_entry_names(code):
    rule = ENTRIES[code].alerts[-1]
    severity = rule.severity.partition("|")[0].replace(".*", ENTRIES[code].severities[0])
    assert alerts.alert_of(Finding(code=code, severity=Severity(severity), message="")).name == rule.name


def test_every_error_of_status_raises_an_alert():
    errors = (entry for entry in catalogue.status_entries().values() if Severity.ERROR in entry.severities)
    assert [entry.code for entry in errors if not entry.alerts] == []
