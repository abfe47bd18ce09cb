"""An alert that is provoked on a real cluster reaches a webhook once, with its text, and is resolved by the repair.

The cluster runs a copy of haop whose limits of hours and gigabytes are lowered. Nothing else of it is changed.
"""

import itertools
import os
import re
import runpy
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.project import guard_hold, losses
from haop.core.state.records.failover import Loss
from haop.drills import alerts as drills
from haop.errors import DeadlineExceeded
from haop.monitoring import channel
from haop.system.clock import scaled
from haop.system.waiting import repeat_in_background, wait_until
from tests import support
from tests.backup.support import take_backup
from tests.conftest import require
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import monitored

ROOT = Path(__file__).parents[2]
LIMITS = "core/cluster/limits.py"
# A healthy cluster stays below these.
SOONER = {
    "monitoring/alerts.py": {"_MINUTE": "4"},
    LIMITS: {
        "DISK_SHORT_SHARE, DISK_FILLING_SHARE": "0.01, 0",  # whatever else fills this machine's disk
    },
}
# A healthy cluster exceeds these.
EXCEEDED = {
    LIMITS: {
        "DISK_SHORT_SHARE, DISK_FILLING_SHARE": "1.1, 1.1",
        "DISK_FILLING_SECONDS": "1e12",
        "ID_AGE, ID_DANGER_AGE": "1, 10**9",
        "CERTIFICATE_SOON, CERTIFICATE_DANGER": "timedelta(days=10**4), timedelta(days=3)",
    },
    "core/cluster/trends.py": {"_RATE_MIN_SECONDS, _RATE_STALE_SECONDS": "30, 300", "_RATE_WINDOWS_SECONDS": "(70,)"},
    "backup/feature.py": {"_MAX_BACKUP_AGE": "timedelta(0)", "_MAX_ARCHIVE_DELAY": "timedelta(days=-1)"},
}


@dataclass
class Site:
    cluster: Cluster
    receiver: Receiver
    code: Path

    def haop(self, *arguments):
        argv = (sys.executable, "-P", "-m", "haop", "-C", self.cluster.project.root, *arguments)
        environment = {**os.environ, "PYTHONPATH": str(self.code)}
        done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode in {0, 3}, done.stdout + done.stderr

    def install(self, *changes):
        """Run the cluster with a copy of haop that has these values."""
        shutil.copytree(ROOT / "haop", self.code / "haop", dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.pyc"))
        for name, values in (item for change in (SOONER, *changes) for item in change.items()):
            file = self.code / "haop" / name
            for constant, value in values.items():
                text, count = re.subn(rf"(?m)^{constant} = .*", f"{constant} = {value}", file.read_text())
                assert count == 1, constant
                file.write_text(text)
        self.haop("up", "--yes")

    def firing(self):
        """The open alerts, but for the one that stays: nothing starts a test's guard at boot."""
        return channel.firing(self.cluster) - {"HaopGuardNotInstalled"}

    def sql(self, *statements):
        for statement in statements:
            support.sql(self.cluster, support.primary_of(self.cluster), statement)


@pytest.fixture(scope="module")
def site():
    with Receiver().running() as receiver, support.folder() as folder, support.folder() as code:
        for name in ("templates", "compose"):
            (code / name).symlink_to(ROOT / name)
        options = {
            "postgres": require(15),  # with TLS
            "durability": "sync",
        }
        tables = f'[backup]\nrepository = "{folder}"\ntimes = ["03:00"]\n'
        with monitored(receiver, tables, runtime="local", table="notify", **options) as cluster:
            take_backup(cluster)
            made = Site(cluster, receiver, code)
            made.install()
            yield made


def drill(name):
    return lambda site: drills.find(site.cluster, name).fault(site.cluster)


@contextmanager
def stopped(site, *names):
    with guard_hold.hold(site.cluster.project, "test"):
        for name in names:
            site.cluster.runtime.stop(name)
        yield
    site.haop("up", "--yes")


@contextmanager
def paused_guard(site):
    site.haop("guard", "pause")
    yield
    site.haop("guard", "resume")


@contextmanager
def locked_out(site):
    site.sql("ALTER ROLE shop NOLOGIN")
    yield
    site.sql("ALTER ROLE shop LOGIN")


@contextmanager
def exceeded(site, limits):
    site.install(limits)
    yield
    site.install()


@contextmanager
def exceeded_while_the_disk_fills(site):
    site.sql("CREATE TABLE filler (data text)", "ALTER TABLE filler ALTER data SET STORAGE EXTERNAL")
    grow = "INSERT INTO filler VALUES (repeat('x', 3000000))"
    with exceeded(site, EXCEEDED), repeat_in_background(lambda: site.sql(grow), itertools.repeat(1.0), name="filler"):
        yield
    site.sql("DROP TABLE filler")


@contextmanager
def recorded_loss(site):
    """Only the record: tests/guard/test_commits_lost.py has real losses."""
    losses.add(site.cluster.project, Loss(node="db1", timeline=1, begin=1, end=2, why="a test"))
    yield
    site.haop("acknowledge")


@contextmanager
def promoted_by_hand(site):
    with paused_guard(site):
        old = support.primary_of(site.cluster)
        support.sql(site.cluster, support.standby_of(site.cluster), "SELECT pg_promote()")
        yield
        site.haop("rejoin", old, "--yes")


@dataclass
class Row:
    name: str
    fault: Callable
    titles: dict[str, str]  # for each alert, a pattern of its title
    writes: str = "work"


END = "(solved|writes are not restored; ended|closed by an operator): "
TABLE = [
    Row(
        "stopped standby",
        lambda site: stopped(site, support.standby_of(site.cluster)),
        {
            "HaopStandbyNotStreaming": r"db\d does not answer",
            "HaopSlotInactive": r"the replication slot of db\d is inactive",
            "HaopSyncDegraded": "(no synchronous standby|durability is sync, but)",
        },
        "(work|wait for a synchronous standby)",
    ),
    Row(
        "connections",
        drill("connections-full"),
        {"HaopConnections": r"\d+ of \d+ connections", "HaopConnectionsFull": r"db\d is about to refuse new clients"},
    ),
    Row("locked out", locked_out, {"HaopFinding": "shop cannot connect to shop"}, "fail: "),
    Row(
        "limits",
        exceeded_while_the_disk_fills,
        {
            "HaopDiskFull": "the disk of .* is almost full",
            "HaopDiskSoonFull": "the disk of .* is filling up: .* it is full in",
            "HaopTransactionIdAge": "vacuum does not keep up",
            "HaopCertificateExpiry": "the certificate of db1 ends",
            "HaopBackupTooOld": "the newest .*backup",
            "HaopArchiveBehind": "no WAL has arrived in the archive",
        },
    ),
    Row("loss", recorded_loss, {"HaopCommitsLost": ".*the commits in .* of WAL of db1"}),
    Row("split", promoted_by_hand, {"HaopTwoPrimaries": "more than one node"}, "go to more than one node"),
]


@pytest.mark.parametrize("row", TABLE, ids=lambda row: row.name)
def test_alert_is_sent_once_with_its_text_and_resolved_by_the_repair(site, row):
    with suppress(DeadlineExceeded):
        wait_until(lambda: not site.firing(), deadline=120, pause=1, waiting_for="earlier alerts to end")
    assert site.firing() == set(), site.receiver.titles()
    name, before = site.cluster.project.spec.name, len(site.receiver.messages)
    alerts = runpy.run_path(str(site.code / "haop/monitoring/alerts.py"))["BY_NAME"]

    def sent(alert, prefix=""):
        pattern = f"{name}: {prefix}{row.titles[alert]}"
        titles = ((each, each["title"]) for each in site.receiver.messages[before:])
        return [each for each, title in titles if re.match(pattern, title) and (prefix or not re.search(END, title))]

    def await_all(names, prefix=""):
        with suppress(DeadlineExceeded):
            wait_until(lambda: all(sent(each, prefix) for each in names), deadline=180, waiting_for="the messages")
        assert not [each for each in names if not sent(each, prefix)], site.receiver.titles()[before:]

    with ExitStack() as repair:
        fault = row.fault(site)
        fault.__enter__()
        repair.callback(fault.__exit__, None, None, None)  # also after a failure: the rows share the cluster
        await_all(row.titles)
        assert not [each for each in row.titles if sent(each, END)]
    await_all([each for each in row.titles if alerts[each].selectors], END)
    for alert in row.titles:
        (message,) = sent(alert)
        head, *lines = message["message"].splitlines()
        fields = dict(line.split(": ", 1) for line in lines)
        assert {"What", "Writes", "Lost", "Do"} <= fields.keys()
        assert re.match(row.writes, fields["Writes"]), message
        since = re.fullmatch(rf"Cluster {name} on \S.*, (.*) UTC", head)[1]
        waited = message["received"] - datetime.fromisoformat(since).replace(tzinfo=UTC).timestamp()
        assert waited >= scaled(alerts[alert].seconds)
