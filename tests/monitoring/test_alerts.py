"""The rule file makes Prometheus raise the same alerts as haop's notifier; checked with promtool."""

import re
import shutil
import subprocess

import pytest
import yaml

from haop.model.finding import Finding, Severity
from haop.monitoring import alerts
from haop.monitoring.metrics import METRICS
from tests.conftest import REQUIRED
from tests.monitoring.alert_rules import ALERTS

pytestmark = pytest.mark.quick

HEALTHY = {"up": "1x200", "haop_observed": "1x200", "haop_alert_test": "0x200"}  # one sample a minute
FINDINGS = [
    *(
        (code, selector.severity.partition("|")[0].replace(".*", "info"), selector.node.replace(".*", "") or code)
        for alert in alerts.ALERTS
        if not alert.expression
        for selector in alert.selectors
        for code in selector.code.split("|")
    ),
    ("backup-failed", "error", "backup"),
    ("addon-down", "warning", "offsite"),
    ("backup-disk", "warning", "a"),
    ("tls-off", "info", "b"),
]


def firing(folder, changes, *minutes, every="4m"):
    """For each minute, the alerts that fire, as pairs of name and node. The rules are evaluated `every` so often."""
    if not (tool := shutil.which("promtool")):
        (pytest.fail if "promtool" in REQUIRED else pytest.skip)("promtool is not on this machine")
    series = [
        {"series": re.sub(r"^(\w+)\{?(.*?)\}?$", r'\1{job="haop",instance="a",\2}', name), "values": values}
        for name, values in (HEALTHY | changes).items()
    ]
    # promtool prints the actual samples only of a failed expectation.
    queries = [{"expr": 'ALERTS{alertstate="firing"} or vector(1)', "eval_time": f"{at}m"} for at in minutes]
    test = {"interval": "1m", "input_series": series, "promql_expr_test": queries}
    (folder / "rules.yml").write_text(alerts.rules())
    (folder / "test.yml").write_text(
        yaml.safe_dump({"rule_files": ["rules.yml"], "evaluation_interval": every, "tests": [test]})
    )
    done = subprocess.run((tool, "test", "rules", folder / "test.yml"), capture_output=True, text=True, check=False)
    results = re.findall(r"got: ?(.*)", done.stdout + done.stderr)
    assert len(results) == len(minutes), done.stdout + done.stderr
    samples = [[dict(re.findall(r'(\w+)="(.*?)"', each)) for each in line.split("}")] for line in results]
    return [{(each["alertname"], each.get("node")) for each in found if "alertname" in each} for found in samples]


def finding_series(values):
    return {f'haop_finding{{code="{code}",severity="{level}",node="{node}"}}': values for code, level, node in FINDINGS}


def expected():
    found = (Finding(code=code, severity=Severity(level), node=node, message="") for code, level, node in FINDINGS)
    return {(alert.name, each.node) for each in found if (alert := alerts.alert_of(each))}


def test_rules_fire_for_the_same_findings_as_the_notifier_and_resolve(tmp_path):
    assert firing(tmp_path, finding_series("_x5 1x70 stale"), 4, 70, 80) == [set(), expected(), set()]


@pytest.mark.parametrize("unobserved", ["1x75 stale _x20 1x50", "1x75 0x20 1x50"], ids=["no scrape", "incomplete"])
def test_rules_do_not_resolve_while_the_cluster_is_not_observed(tmp_path, unobserved):
    series = finding_series("1x75 stale") | {"haop_observed": unobserved}
    assert firing(tmp_path, series, 90, 110) == [expected(), set()]


def test_rules_without_findings_fire_and_resolve(tmp_path):
    series = {
        "up": "1x10 0x5 1x50",
        "haop_alert_test": "0x10 1x5 0x50",
        "haop_last_failover_timestamp_seconds": "-9999x10 660x60",
    }
    raised = {("HaopGuardAbsent", None), ("HaopAlertTest", None), ("HaopFailoverHappened", None)}
    assert firing(tmp_path, series, 5, 14, 30, every="1m") == [set(), raised, set()]


@pytest.mark.parametrize("name", ALERTS)
def test_rule_uses_existing_metrics_and_has_a_remedy_but_no_link(name):
    assert {*re.findall(r"haop_\w+", ALERTS[name]["expr"])} <= {metric.name for metric in METRICS}
    notes = ALERTS[name]["annotations"]
    assert re.search(r"\bhaop [a-z]+", notes["description"])
    assert "://" not in "".join(notes.values())
