"""The alerts, for haop's notifier and for the rule file of Prometheus.

An alert has no threshold of its own. The catalogue says which findings raise it, this table how long they must last.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache

from haop.model import catalogue
from haop.model.finding import Finding, Severity

_MINUTE = 60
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
    needs_all_nodes: bool = False  # its finding may be about a node that it does not name
    follows_primary: bool = False  # its finding names the primary, and is the same problem after a switchover
    is_notice: bool = False  # one message for each new text of its finding, and none when the finding ends
    expression: str | None = None  # of a rule that Prometheus cannot make from findings

    @property
    def selectors(self) -> tuple[Selector, ...]:
        """The selectors of the findings that raise this alert.

        `OTHER` has none: it takes what no other alert selects.
        """
        return () if self is OTHER else _selectors(self.name)


@cache
def _selectors(name: str) -> tuple[Selector, ...]:
    codes: dict[tuple[str, str], list[str]] = defaultdict(list)
    for entry in catalogue.status_entries().values():
        for rule in entry.alerts:
            if rule.name == name:
                codes[rule.node, rule.severity].append(entry.code)
    return tuple(Selector("|".join(each), *labels) for labels, each in codes.items())


@cache
def _accepted() -> str:
    """The warnings without an alert, as a regular expression: an operator has chosen them, or they are planned work."""
    entries = catalogue.status_entries().values()
    return "|".join(each.code for each in entries if not each.alerts and [*each.severities] != [Severity.INFO])


NO_PRIMARY = Alert("HaopNoPrimary", "critical", 15, "No node accepts writes")
FILES_DELETED = Alert(
    "HaopFilesDeleted", "warning", _MINUTE, "Most files of a volume or folder are gone on the first machine"
)
COMMITS_LOST = Alert("HaopCommitsLost", "critical", 0, "Acknowledged commits may be lost")
OTHER_DATA = Alert("HaopOtherData", "critical", 0, "The container has other data than its backups")
NOT_STREAMING = Alert(
    "HaopStandbyNotStreaming", "warning", _MINUTE, "{{ $labels.node }} does not receive what the primary writes"
)
GUARD_ABSENT = Alert(
    "HaopGuardAbsent",
    "critical",
    15,
    "No metrics: the guard does not answer",
    expression='up{job="haop"} == 0 or absent(up{job="haop"})',
)
FAILOVER = Alert(
    "HaopFailoverHappened",
    "warning",
    0,
    "A standby has replaced the primary",
    expression="time() - haop_last_failover_timestamp_seconds < 600",
)
HOST_SILENT = Alert("HaopHostSilent", "critical", 15, "The host {{ $labels.node }} does not answer")
SOURCE_LOST = Alert(
    "HaopSourceLost", "critical", 15, "The machine that takes the writes does not answer, or has no primary"
)
ARCHIVE_GAP = Alert("HaopArchiveGap", "warning", 0, "The WAL archive has a gap", is_notice=True)
TEST = Alert("HaopAlertTest", "info", 0, "A test of the alerts; nothing is wrong", expression="haop_alert_test == 1")
OTHER = Alert("HaopFinding", "warning", _MINUTE, "There is a finding: {{ $labels.code }} {{ $labels.node }}")
ALERTS = (
    NO_PRIMARY,
    Alert("HaopTwoPrimaries", "critical", 0, "More than one node accepts writes"),
    COMMITS_LOST,
    Alert("HaopCommitsDiscarded", "info", 0, "A failover has discarded unconfirmed commits", is_notice=True),
    OTHER_DATA,
    GUARD_ABSENT,
    Alert("HaopGuardPaused", "warning", 60 * _MINUTE, "The guard has been paused for an hour"),
    # The delay lets an operator mend what has kept `haop up` from installing the guard.
    Alert("HaopGuardNotInstalled", "warning", 15 * _MINUTE, "The guard will not survive a reboot", is_notice=True),
    FAILOVER,
    HOST_SILENT,
    SOURCE_LOST,
    Alert("HaopSourceStopped", "warning", 2 * _MINUTE, "The database was stopped, and has not been started again"),
    Alert("HaopSuperseded", "critical", 0, "The other machine has taken the writes over"),
    Alert("HaopFollowerBehind", "warning", 2 * _MINUTE, "The second machine does not have the latest commits"),
    Alert("HaopFollowerFilesOld", "warning", 2 * _MINUTE, "The second machine does not have the latest files"),
    FILES_DELETED,
    Alert("HaopFilesNotCopied", "warning", 15 * _MINUTE, "The second machine has no copy of a new volume"),
    Alert("HaopFollowerImagesStale", "warning", 15 * _MINUTE, "The second machine has an old application"),
    Alert("HaopApplicationStale", "warning", 5 * _MINUTE, "A promotion has started another version of the application"),
    NOT_STREAMING,
    Alert("HaopReplicationLag", "warning", 2 * _MINUTE, "{{ $labels.node }} lags behind"),
    Alert("HaopSyncDegraded", "critical", 30, "No standby confirms the commits", follows_primary=True),
    Alert("HaopSlotInactive", "warning", 15 * _MINUTE, "A replication slot is inactive"),
    Alert("HaopSlotRetention", "warning", 5 * _MINUTE, "A replication slot retains much WAL"),
    Alert("HaopDiskSoonFull", "warning", 5 * _MINUTE, "A disk will be full within a day", needs_all_nodes=True),
    Alert("HaopDiskFull", "critical", 30, "A disk is full, or nearly", needs_all_nodes=True),
    Alert("HaopArchiveFailing", "warning", 5 * _MINUTE, "archive_command fails"),
    Alert("HaopCertificateExpiry", "warning", 0, "A certificate expires soon", needs_all_nodes=True),
    Alert("HaopCertificateEnds", "critical", 0, "A certificate has expired, or does within days", needs_all_nodes=True),
    Alert("HaopEndpointDown", "critical", 90, "The application cannot write through the endpoint"),
    Alert("HaopEndpointRestarted", "warning", 0, "The endpoint died, and was restarted"),
    Alert(
        "HaopWritesToStandby", "critical", _MINUTE, "An application keeps writing to a standby", needs_all_nodes=True
    ),
    Alert("HaopPoolerRefused", "critical", 90, "The application cannot write through the pooler"),
    Alert("HaopConnections", "warning", 5 * _MINUTE, "Most connections are in use", needs_all_nodes=True),
    Alert(
        "HaopConnectionsFull",
        "critical",
        _MINUTE,
        "A server refuses new connections, or soon will",
        needs_all_nodes=True,
    ),
    Alert("HaopLongTransaction", "warning", 5 * _MINUTE, "A transaction blocks vacuum"),
    Alert("HaopTransactionIdAge", "warning", 0, "Transaction ID wraparound is near", follows_primary=True),
    Alert("HaopDeadlocks", "warning", 0, "Many deadlocks within an hour"),
    Alert("HaopCheckpointsForced", "warning", 15 * _MINUTE, "Most checkpoints are forced"),
    Alert("HaopBackupTooOld", "warning", 0, "The newest backup is too old"),
    Alert("HaopFilesNotBackedUp", "warning", 15 * _MINUTE, "Files of the application have no recent backup"),
    Alert("HaopArchiveBehind", "critical", 2 * _MINUTE, "No WAL arrives in the archive"),
    Alert("HaopOffsiteBehind", "critical", 0, "The offsite store lacks commits of five minutes ago"),
    OTHER,
    TEST,
    ARCHIVE_GAP,
    Alert("HaopOffsiteObjectsDeleted", "warning", 0, "Objects were gone from the offsite store", is_notice=True),
    Alert("HaopFileSnapshotsLost", "warning", 0, "Snapshots of the application's files are lost", is_notice=True),
    Alert("HaopServiceEdited", "info", 0, "An edit of the adopted service has not reached PostgreSQL", is_notice=True),
    Alert(
        "HaopSettingsAltered",
        "info",
        0,
        "A failover would drop settings of ALTER SYSTEM",
        needs_all_nodes=True,
        is_notice=True,
    ),
    Alert("HaopStackJoined", "info", 0, "A new stack has joined the machine's backups", is_notice=True),
    Alert("HaopDrillOverdue", "info", 0, "A drill is overdue"),
)
BY_NAME = {alert.name: alert for alert in ALERTS}


def alert_of(finding: Finding) -> Alert | None:
    """The alert that a finding raises if it lasts; None if it raises none."""
    return _alert_of(finding.code, finding.node, finding.severity)


@cache
def _alert_of(code: str, node: str | None, severity: Severity) -> Alert | None:
    finding = Finding(code=code, severity=severity, node=node, message="")
    for alert in ALERTS:
        if any(selector.matches(finding) for selector in alert.selectors):
            return alert
    return None if severity is Severity.INFO or re.fullmatch(_accepted(), code) else OTHER


def rules() -> str:
    """The rule file for Prometheus."""
    return _HEADER + "".join(f"      {line}\n" for alert in ALERTS for line in _rule(alert))


def _rule(alert: Alert) -> Iterator[str]:
    yield f"- alert: {alert.name}"
    yield "  expr: |"
    if alert.expression:
        yield f"    {alert.expression}"
    else:
        yield from (f"    {line}" for line in _expression(alert))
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
        codes = dict.fromkeys([_accepted(), *(each.code for each in selectors if each.node == ".*")])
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
        return (
            "Run haop up. On one machine there is no automatic failover until then. "
            "The guard's log has the reason: haop logs --node guard, or .haop/guard/log if it runs as a process."
        )
    if alert is OTHER:
        return "Run haop doctor: it prints the problem and its remedy. Background: haop explain {{ $labels.code }}"
    return f"Run haop status: it prints the problem and its remedy. Background: haop explain {alert.name}"
