"""Which findings are alerts: one table, for haop's notifier and for the rule file of Prometheus.

An alert has no threshold of its own. It selects findings of `haop status`, and says how long they must last.
"""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass

from haop.model.finding import Finding, Severity

_MINUTE = 60
# An operator has chosen these, or they are planned work.
_ACCEPTED = "backup-disk|checksums-off|versions-differ|images-differ"
_HEADER = """\
# Alerts on a haop cluster, for rule_files of Prometheus. They use only haop's metrics, scraped by a job "haop":
#
#   scrape_configs:
#     - job_name: haop
#       scrape_interval: 5s
#       static_configs: [{targets: ["127.0.0.1:9788"]}]   # guard.metrics in haop.toml
#
# Most rules select findings of haop status. While the cluster cannot be observed, an alert that fires keeps firing.
# Print this file: haop metrics --rules

groups:
  - name: haop
    rules:
"""


@dataclass(frozen=True, slots=True)
class Selector:
    """Regular expressions for the labels of `haop_finding`."""

    code: str
    node: str = ".*"
    severity: str = ".*"

    def matches(self, finding: Finding) -> bool:
        pairs = (self.code, finding.code), (self.node, finding.node or ""), (self.severity, finding.severity)
        return all(re.fullmatch(pattern, value) for pattern, value in pairs)

    @property
    def promql(self) -> str:
        labels = {"code": self.code, "node": self.node, "severity": self.severity}
        matchers = ", ".join(f'{name}=~"{pattern}"' for name, pattern in labels.items() if pattern != ".*")
        return f"haop_finding{{{matchers}}}"


@dataclass(frozen=True, slots=True)
class Alert:
    """One rule. haop's own messages have the text of the finding; `summary` is for a user's Alertmanager."""

    name: str
    severity: str  # critical, warning or info
    seconds: int  # how long the finding must last
    summary: str
    selectors: tuple[Selector, ...] = ()
    needs_all_nodes: bool = False  # its finding may be about a node that it does not name
    follows_primary: bool = False  # its finding names the primary, and is the same problem after a switchover
    expression: str | None = None  # of a rule that Prometheus cannot make from findings


def _codes(code: str, severity: str = ".*") -> tuple[Selector, ...]:
    return (Selector(code, severity=severity),)


NO_PRIMARY = Alert("HaopNoPrimary", "critical", 15, "No node accepts writes", _codes("no-primary"))
COMMITS_LOST = Alert("HaopCommitsLost", "critical", 0, "Acknowledged commits may be lost", _codes("commits-lost"))
NOT_STREAMING = Alert(
    "HaopStandbyNotStreaming",
    "warning",
    _MINUTE,
    "{{ $labels.node }} does not receive what the primary writes",
    _codes("not-streaming|unreachable|fenced|timeline-diverged|wal-removed|slot-lost"),
)
GUARD_ABSENT = Alert(
    "HaopGuardAbsent",
    "critical",
    15,
    "No metrics: the guard does not answer",
    _codes("guard-absent"),
    expression='up{job="haop"} == 0 or absent(up{job="haop"})',
)
FAILOVER = Alert(
    "HaopFailoverHappened",
    "warning",
    0,
    "A standby has replaced the primary",
    expression="time() - haop_last_failover_timestamp_seconds < 600",
)
TEST = Alert("HaopAlertTest", "info", 0, "A test of the alerts; nothing is wrong", expression="haop_alert_test == 1")
OTHER = Alert("HaopFinding", "warning", _MINUTE, "haop status reports {{ $labels.code }} {{ $labels.node }}")
ALERTS = (
    NO_PRIMARY,
    Alert("HaopTwoPrimaries", "critical", 0, "More than one node accepts writes", _codes("two-primaries")),
    COMMITS_LOST,
    GUARD_ABSENT,
    Alert("HaopGuardPaused", "warning", 60 * _MINUTE, "The guard has been paused for an hour", _codes("guard-paused")),
    FAILOVER,
    Alert("HaopHostSilent", "critical", 15, "The host {{ $labels.node }} does not answer", _codes("host-silent")),
    Alert(
        "HaopSourceLost",
        "critical",
        15,
        "The machine that takes the writes does not answer, or has no primary",
        _codes("source-silent|source-no-primary"),
    ),
    Alert("HaopSuperseded", "critical", 0, "The other machine has taken the writes over", _codes("superseded")),
    Alert(
        "HaopFollowerBehind",
        "warning",
        2 * _MINUTE,
        "The second machine does not have the latest commits",
        _codes("follower-silent|follower-broken|follower-lagging"),
    ),
    NOT_STREAMING,
    Alert("HaopReplicationLag", "warning", 2 * _MINUTE, "{{ $labels.node }} lags behind", _codes("lagging")),
    Alert(
        "HaopSyncDegraded",
        "critical",
        30,
        "No standby confirms the commits",
        _codes("sync-unsatisfied"),
        follows_primary=True,
    ),
    Alert("HaopSlotInactive", "warning", 15 * _MINUTE, "A replication slot is inactive", _codes("slot-inactive")),
    Alert("HaopSlotRetention", "warning", 5 * _MINUTE, "A replication slot retains much WAL", _codes("slot-growing")),
    Alert(
        "HaopDiskSoonFull",
        "warning",
        5 * _MINUTE,
        "A disk will be full within a day",
        _codes("disk-filling"),
        needs_all_nodes=True,
    ),
    Alert(
        "HaopDiskFull",
        "critical",
        30,
        "A disk is full, or nearly",
        _codes("disk-full|disk-short|disk-unwritable"),
        needs_all_nodes=True,
    ),
    Alert("HaopArchiveFailing", "warning", 5 * _MINUTE, "archive_command fails", _codes("archiving")),
    Alert(
        "HaopCertificateExpiry",
        "warning",
        0,
        "A certificate expires soon",
        _codes("certificate-ends", "info|warning"),
        needs_all_nodes=True,
    ),
    Alert(
        "HaopCertificateEnds",
        "critical",
        0,
        "A certificate has expired, or does within days",
        _codes("certificate-ends", "error"),
        needs_all_nodes=True,
    ),
    Alert(
        "HaopEndpointDown",
        "critical",
        90,
        "The application cannot write through the endpoint",
        (Selector("endpoint-refused"), Selector("addon-down", node="endpoint|proxy-.*")),
    ),
    Alert("HaopEndpointRestarted", "warning", 0, "The endpoint died, and was restarted", _codes("endpoint-restarted")),
    Alert(
        "HaopWritesToStandby",
        "critical",
        _MINUTE,
        "An application keeps writing to a standby",
        _codes("writes-to-standby"),
        needs_all_nodes=True,
    ),
    Alert(
        "HaopPoolerRefused",
        "critical",
        90,
        "The application cannot write through the pooler",
        (Selector("pooler-refused"), Selector("addon-down", node="pooler.*")),
    ),
    Alert(
        "HaopConnections",
        "warning",
        5 * _MINUTE,
        "Most connections are in use",
        _codes("connections-high"),
        needs_all_nodes=True,
    ),
    Alert(
        "HaopConnectionsFull",
        "critical",
        _MINUTE,
        "A server refuses new connections, or soon will",
        _codes("connections-short|connections-full"),
        needs_all_nodes=True,
    ),
    Alert("HaopLongTransaction", "warning", 5 * _MINUTE, "A transaction blocks vacuum", _codes("long-transaction")),
    Alert(
        "HaopTransactionIdAge",
        "warning",
        0,
        "Transaction ID wraparound is near",
        _codes("transaction-id-age"),
        follows_primary=True,
    ),
    Alert("HaopDeadlocks", "warning", 0, "Many deadlocks within an hour", _codes("deadlocks")),
    Alert(
        "HaopCheckpointsForced", "warning", 15 * _MINUTE, "Most checkpoints are forced", _codes("checkpoints-forced")
    ),
    Alert("HaopBackupTooOld", "warning", 0, "The newest backup is too old", _codes("backup-old")),
    Alert("HaopArchiveBehind", "critical", 2 * _MINUTE, "No WAL arrives in the archive", _codes("backup-behind")),
    OTHER,
    TEST,
    Alert("HaopDrillOverdue", "info", 0, "A drill is overdue", _codes("drill-overdue")),
)
BY_NAME = {alert.name: alert for alert in ALERTS}


def alert_of(finding: Finding) -> Alert | None:
    """The alert that a finding raises if it lasts; None if it raises none."""
    for alert in ALERTS:
        if any(selector.matches(finding) for selector in alert.selectors):
            return alert
    return None if finding.severity is Severity.INFO or re.fullmatch(_ACCEPTED, finding.code) else OTHER


def rules() -> str:
    """The rule file for Prometheus."""
    return _HEADER + "".join(f"      {line}\n" for alert in ALERTS for line in _rule(alert))


def _rule(alert: Alert) -> Iterator[str]:
    yield f"- alert: {alert.name}"
    yield "  expr: |"
    yield from (f"    {line}" for line in ([alert.expression] if alert.expression else _expression(alert)))
    if alert.seconds:
        yield f"  for: {alert.seconds}s"
    yield f"  labels: {{severity: {alert.severity}}}"
    yield "  annotations:"
    yield f"    summary: {json.dumps(alert.summary)}"
    yield f"    description: {json.dumps(_description(alert))}"


def _expression(alert: Alert) -> Iterator[str]:
    labels = "job, instance, node, code" if alert is OTHER else "job, instance, node"
    if alert is OTHER:
        selectors = [selector for other in ALERTS for selector in other.selectors]
        codes = dict.fromkeys([_ACCEPTED, *(each.code for each in selectors if each.node == ".*")])
        selected = f'haop_finding{{severity!="info", code!~"{"|".join(codes)}"}}'
        selected += "".join(f" unless {each.promql}" for each in selectors if each.node != ".*")
    else:
        selected = " or ".join(selector.promql for selector in alert.selectors)
    yield f"max by ({labels}) ({selected})"
    yield f'or (max by ({labels}) (ALERTS{{alertname="{alert.name}", alertstate="firing"}})'
    yield "  unless on (job, instance) haop_observed == 1)"


def _description(alert: Alert) -> str:
    if alert is TEST:
        return "Nothing to do. An operator ran haop notify test."
    if alert is FAILOVER:
        return "Run haop events for the cause, and haop status to see whether the old primary streams again."
    if alert is GUARD_ABSENT:
        return "Run haop up. On one machine there is no automatic failover until then; .haop/guard/log has the reason."
    code = alert.selectors[0].code.partition("|")[0] if alert.selectors else "{{ $labels.code }}"
    return f"Run haop status: it prints the problem, and the command that repairs it. Background: haop explain {code}"
