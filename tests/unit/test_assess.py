"""The assessment of a cluster: for each situation, its health and every finding.

Anything not mentioned is healthy: `tests/observed.py` makes healthy nodes, and each row says what differs.
"""

from typing import Any

import pytest

from haop.backup.config import Archive
from haop.model.config.spec import ClusterSpec, Durability
from haop.model.health import SILENT_HOST, Health, assess, health
from haop.model.lsn import Lsn
from haop.model.server import Archiving, Fork
from haop.model.service import ServiceState, State
from haop.model.status import FULL, ClusterStatus, NoAnswer
from tests.observed import cluster, fenced, finding_codes, haop_toml, primary, slot, standby, stopped, unreachable

HEALTHY, DEGRADED, NO_PRIMARY, TWO_PRIMARIES = Health
MB = 2**20
ASYNC, SYNC = haop_toml(), haop_toml(durability=Durability.SYNC)
STRICT = haop_toml(durability=Durability.SYNC, sync_strict=True)
ZERO_LOSS = haop_toml(sidecars={"backup": Archive(repository="/mnt", zero_loss=True)})
HINTS = haop_toml(parameters={"wal_log_hints": "on"})
NAMED = 'ANY 1 ("db2")'  # synchronous_standby_names
BY_HAND = ServiceState(State.STOPPED, fenced=True, intruder="process 4711")
MOVED = ServiceState(State.RUNNING, origin="/srv/shop", files_missing=True)
RECYCLED = primary("db1", 20 * MB, oldest_wal=Lsn(16 * MB))
PROMOTED_AT_10, PROMOTED_AT_12 = ((Fork(timeline=1, at=Lsn(at)),) for at in (10, 12))  # the end of timeline 1


def row(situation: str, status: ClusterStatus, expected: Health, *findings: str, spec: ClusterSpec = ASYNC) -> Any:
    return pytest.param(spec, status, expected, findings, id=situation)


SITUATIONS = [
    row("one primary, one streaming standby", cluster(primary("db1"), standby("db2")), HEALTHY),
    # A node is down.
    row(
        "standby stopped",
        cluster(primary("db1"), stopped("db2")),
        DEGRADED,
        "error unreachable db2",
        "warning slot-inactive db2",
    ),
    row(
        "primary stopped",
        cluster(stopped("db1"), standby("db2", receiver=None)),
        NO_PRIMARY,
        "error no-primary",
        "error unreachable db1",
    ),
    row(
        "both stopped",
        cluster(stopped("db1"), stopped("db2")),
        NO_PRIMARY,
        "error no-primary",
        "error unreachable db1",
        "error unreachable db2",
    ),
    # A failover: the old primary is fenced, then a standby is promoted.
    row(
        "primary fenced, no standby promoted",
        cluster(fenced("db1"), standby("db2", receiver=None)),
        NO_PRIMARY,
        "error no-primary",
        "error fenced db1",
    ),
    row(
        "primary fenced, standby promoted",
        cluster(fenced("db1"), primary("db2", timeline=2)),
        DEGRADED,
        "error fenced db1",
        "warning slot-inactive db1",
    ),
    row(
        "fenced primary started by hand",
        cluster(primary("db1", service=BY_HAND), primary("db2", timeline=2)),
        TWO_PRIMARIES,
        "error fence-broken db1",
        "warning slot-inactive db1",
    ),
    row("two primaries", cluster(primary("db1"), primary("db2", timeline=2)), TWO_PRIMARIES, "error two-primaries"),
    # The primary is running and refuses haop: that is no reason to replace it.
    row(
        "primary has no free connection",
        cluster(
            unreachable("db1", "too many clients", kind=NoAnswer.DENIED, code=FULL, has_primary_data=True),
            standby("db2"),
        ),
        DEGRADED,
        "error connections-full db1",
    ),
    row(
        "primary rejects haop's password",
        cluster(unreachable("db1", "wrong password", kind=NoAnswer.DENIED, has_primary_data=True), standby("db2")),
        DEGRADED,
        "error refuses-haop db1",
    ),
    row(
        "a firewall hides both nodes from haop",
        cluster(
            unreachable("db1", "no answer", kind=NoAnswer.BLOCKED, has_primary_data=True),
            unreachable("db2", "no answer", kind=NoAnswer.BLOCKED),
        ),
        DEGRADED,
        "error port-blocked",
    ),
    # The standby answers, but does not follow, or not closely.
    row(
        "standby does not connect",
        cluster(primary("db1"), standby("db2", receiver=None)),
        DEGRADED,
        "error not-streaming db2",
        "warning slot-inactive db2",
    ),
    row(
        "standby does not connect while its replay is paused",
        cluster(primary("db1"), standby("db2", receiver=None, replay_wait_event="RecoveryPause")),
        DEGRADED,
        "error not-streaming db2",
    ),
    row(
        "standby streams, but its replay is paused for a higher limit of the primary",
        cluster(
            primary("db1", limits=(("max_connections", 200),)),
            standby("db2", replay_wait_event="RecoveryPause", limits=(("max_connections", 100),)),
        ),
        DEGRADED,
        "error replay-blocked db2",
    ),
    row(
        "standby does not connect while it replays late on purpose",
        cluster(primary("db1"), standby("db2", receiver=None, replay_wait_event="RecoveryApplyDelay", delay="1h")),
        DEGRADED,
        "warning not-streaming db2",
    ),
    row(
        "standby replays late on purpose",
        cluster(primary("db1"), standby("db2", delay="1h", lag_seconds=3600.0)),
        HEALTHY,
        "info delayed db2",
    ),
    row("standby 16 MB behind", cluster(primary("db1", 16 * MB), standby("db2", 0)), HEALTHY),
    row(
        "standby more than 16 MB behind",
        cluster(primary("db1", 16 * MB + 1), standby("db2", 0)),
        DEGRADED,
        "warning lagging db2",
    ),
    row(
        "standby more than 30 s behind",
        cluster(primary("db1"), standby("db2", lag_seconds=31.0)),
        DEGRADED,
        "warning lagging db2",
    ),
    row(
        "standby has WAL that the promoted primary never had",
        cluster(primary("db1", 30, timeline=2, forks=PROMOTED_AT_10), standby("db2", 20, receiver=None)),
        DEGRADED,
        "error timeline-diverged db2",
        "warning slot-inactive db2",
    ),
    # The primary keeps WAL for each standby in a slot.
    row("slot missing", cluster(primary("db1"), standby("db2"), slots=()), DEGRADED, "warning slot-missing db2"),
    row(
        "slot lost: the standby was away for too long",
        cluster(primary("db1"), standby("db2", receiver=None), slots=[slot("db2", active=False, status="lost")]),
        DEGRADED,
        "error wal-removed db2",
        "error slot-lost db2",
    ),
    row(
        "slot replaced by Patroni, and the standby asks for removed WAL",
        cluster(RECYCLED, standby("db2", received=16 * MB - 1, receiver=None)),
        DEGRADED,
        "error wal-removed db2",
        "warning slot-inactive db2",
    ),
    row(
        "standby asks for the primary's oldest WAL",
        cluster(RECYCLED, standby("db2", received=16 * MB, receiver=None)),
        DEGRADED,
        "error not-streaming db2",
        "warning slot-inactive db2",
    ),
    row(
        "standby still replays the WAL that it has",
        cluster(RECYCLED, standby("db2", receiver=None)),
        DEGRADED,
        "error not-streaming db2",
        "warning slot-inactive db2",
    ),
    # durability = "sync": a commit waits for a standby.
    row(
        "sync, and the standby confirms",
        cluster(primary("db1", synchronous_standby_names=NAMED), standby("db2")),
        HEALTHY,
        spec=SYNC,
    ),
    row(
        "sync without a synchronous standby",
        cluster(primary("db1", synchronous_standby_names=NAMED), stopped("db2")),
        DEGRADED,
        "error sync-unsatisfied db1",
        "error unreachable db2",
        "warning slot-inactive db2",
        spec=SYNC,
    ),
    row(
        "sync, but PostgreSQL waits for no standby",
        cluster(primary("db1"), standby("db2")),
        DEGRADED,
        "warning sync-unsatisfied db1",
        spec=SYNC,
    ),
    row(
        "sync_strict, but PostgreSQL waits for no standby",
        cluster(primary("db1"), standby("db2")),
        DEGRADED,
        "error sync-unsatisfied db1",
        spec=STRICT,
    ),
    # zero_loss = true: a commit waits for the archive.
    row(
        "zero_loss, but PostgreSQL does not wait for the archive",
        cluster(primary("db1"), standby("db2")),
        DEGRADED,
        "error zero-loss-off backup",
        spec=ZERO_LOSS,
    ),
    row(
        "zero_loss, and the archive is away",
        cluster(primary("db1", synchronous_standby_names='ANY 1 ("haop_archive")'), standby("db2")),
        DEGRADED,
        "error zero-loss-off backup",
        spec=ZERO_LOSS,
    ),
    # The servers themselves.
    row(
        "two minor versions",
        cluster(primary("db1"), standby("db2", version_num=180005)),
        DEGRADED,
        "warning versions-differ",
    ),
    row(
        "standby of another cluster",
        cluster(primary("db1"), standby("db2", system_identifier="2")),
        DEGRADED,
        "error foreign-node",
    ),
    row(
        "no data checksums",
        cluster(primary("db1", checksums=False), standby("db2", checksums=False)),
        DEGRADED,
        "warning checksums-off",
    ),
    row(
        "no data checksums, but wal_log_hints",
        cluster(primary("db1", checksums=False), standby("db2", checksums=False)),
        HEALTHY,
        "info checksums-off",
        spec=HINTS,
    ),
    row(
        "PostgreSQL built without TLS",
        cluster(primary("db1", tls=False), standby("db2", tls=False)),
        HEALTHY,
        "info tls-off",
    ),
    row(
        "archive_command fails",
        cluster(primary("db1", archiving=Archiving(failing=True, waiting=1, waiting_seconds=1.0)), standby("db2")),
        DEGRADED,
        "warning archiving",
    ),
    row(
        "archive_command hangs for more than 5 minutes",
        cluster(primary("db1", archiving=Archiving(failing=False, waiting=9, waiting_seconds=301.0)), standby("db2")),
        DEGRADED,
        "warning archiving",
    ),
    row(
        "a key without effect",
        cluster(primary("db1"), standby("db2")),
        HEALTHY,
        "info key-ignored",
        spec=haop_toml(ignored_keys=("local.user",)),
    ),
    row(
        "project folder moved while the cluster runs",
        cluster(primary("db1", service=MOVED), standby("db2")),
        DEGRADED,
        "error folder-lost",
    ),
    row(
        "a node runs without a mount",
        cluster(primary("db1", service=ServiceState(State.RUNNING, mounts_left_out=("/a:/b",))), standby("db2")),
        HEALTHY,
        "info mount-left-out db1",
    ),
    row(
        "other files were put into the adopted volume",
        cluster(
            primary("db1"),
            unreachable("db2", "stopped", service=ServiceState(State.STOPPED, fenced=True, put_back=True)),
        ),
        DEGRADED,
        "error files-put-back db2",
    ),
]


@pytest.mark.parametrize(("spec", "status", "expected", "findings"), SITUATIONS)
def test_health_and_findings_of_each_situation(
    spec: ClusterSpec, status: ClusterStatus, expected: Health, findings: tuple[str, ...]
) -> None:
    found = assess(spec, status)
    assert [" ".join(filter(None, (each.severity, each.code, each.node))) for each in found] == list(findings)
    assert health(status, found) is expected


def test_every_finding_has_an_example() -> None:
    shown = {finding.split()[1] for each in SITUATIONS for finding in each.values[-1]}
    of_containers = {
        "addon-down",
        "addon-unhealthy",
        "cut-off",
        "images-differ",
        "out-of-memory",
        "secrets-in-environment",
    }
    assert shown == finding_codes("model/health.py") - of_containers


def advice(situation: str, status: ClusterStatus, code: str, hint: str) -> Any:
    return pytest.param(status, code, hint, id=situation)


def db1_is(state: State, reason: str, **known: Any) -> ClusterStatus:
    return cluster(unreachable("db1", reason, service=ServiceState(state, **known)), primary("db2", timeline=2))


@pytest.mark.parametrize(("status", "code", "hint"), [
    advice("stopped", db1_is(State.STOPPED, "stopped"), "unreachable", "haop up"),
    advice("paused", db1_is(State.PAUSED, "no answer within 2 s"), "unreachable",
           "it is paused; resume it: haop up; or, if it is the primary, replace it: haop failover"),
    advice("running, but it does not answer", db1_is(State.RUNNING, "no answer within 2 s"), "unreachable",
           "read its log: haop logs --node db1"),
    advice("fenced", db1_is(State.STOPPED, "stopped", fenced=True), "fenced",
           "the guard makes it a standby; if the guard is off: haop rejoin db1"),
    advice("fenced, and pg_rewind has failed",
           db1_is(State.STOPPED, "stopped", fenced=True, needs_rebuild=True), "fenced",
           "pg_rewind cannot repair its data; clone it again: haop rebuild db1"),
    advice("two primaries, one was promoted later", cluster(primary("db1"), primary("db2", timeline=2)),
           "two-primaries", "db2 is ahead; make db1 a standby: haop rejoin db1 (discards its writes)"),
    advice("two primaries, both promoted from timeline 1",
           cluster(primary("db1", timeline=2, forks=PROMOTED_AT_10), primary("db2", timeline=2, forks=PROMOTED_AT_12)),
           "two-primaries",
           "neither is ahead: find out which node clients write to; make the other a standby: haop rejoin NODE"),
])  # fmt: skip
def test_the_hint_fits_the_situation(status: ClusterStatus, code: str, hint: str) -> None:
    assert [found.hint for found in assess(ASYNC, status) if found.code == code] == [hint]


@pytest.mark.parametrize("wal_status", ["reserved", "lost"])
def test_no_hint_about_a_node_on_a_silent_host_needs_that_host(wal_status):
    silent = unreachable("db2", "no answer", service=ServiceState(State.UNKNOWN))
    found = assess(ASYNC, cluster(primary("db1"), silent, slots=[slot("db2", active=False, status=wal_status)]))
    assert [finding.hint for finding in found] == [SILENT_HOST] * 2
