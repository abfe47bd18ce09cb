"""The requests of the offsite service in ten minutes, with a commit every five seconds and without any."""

import time
from collections import Counter
from contextlib import contextmanager

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import load_folder
from tests import support
from tests.backup.offsite import start_offsite, store, sync_offsite  # noqa: F401 - a fixture
from tests.backup.store import BUCKET, KEY, KEY_ID
from tests.backup.support import archived, take_backup, write

PERIODS = 144  # of ten minutes in a day
HOURLY = 24 * 3  # an idle cluster lists its journal, writes an entry, and later deletes that
DAILY = 100 + 8 * 3  # listings, a nightly backup and pruning (see test_offsite_protocol.py); reads of "writer"


@contextmanager
def copying(runtime, haop, store, prefix):  # noqa: F811
    with archived(runtime, guard=True) as made:
        write(made, 1, 10)
        take_backup(made)
        config, env = made.project.root / "haop.toml", made.project.root / ".env"
        table = f'[offsite]\nstore = "s3://{BUCKET}/{prefix}"\nendpoint = "{store.url}"\ndrill_every = "0s"\n'
        config.write_text(f"{config.read_text()}\n{table}")
        env.write_text(f"{env.read_text()}OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=secret\n")
        cluster = Cluster.of(load_folder(made.project.root))
        try:
            start_offsite(haop, cluster)
            support.sql(cluster, support.primary_of(cluster), "CHECKPOINT")
            sync_offsite(cluster)
            yield cluster
        finally:
            support.destroy(cluster)


@pytest.mark.soak  # a measurement of over a quarter of an hour
@pytest.mark.timeout(1800)
def test_requests_stay_within_the_daily_limits(runtime, haop, store):  # noqa: F811
    with copying(runtime, haop, store, "idle") as idle, copying(runtime, haop, store, "busy") as busy:
        time.sleep(390)  # PostgreSQL writes WAL until its next checkpoint
        store.requests.clear()
        end, row = time.monotonic() + 600, 10
        while time.monotonic() < end:
            write(busy, row := row + 1, row)
            time.sleep(5)
        requests = [*store.requests]
        assert "offsite-failed" not in {finding.code for finding in status.observe(idle).findings}
    idling, writing = (Counter(method for method, url, _ in requests if name in url) for name in ("idle", "busy"))
    sent = sum(size for _, _, size in requests)
    print(f"idle: {idling}; light writes: {writing}; {sent} bytes")
    assert (idling["PUT"], store.overwrites) == (0, [])
    assert idling.total() * PERIODS + HOURLY + DAILY <= 500
    assert writing["PUT"] >= 9
    assert (writing.total() + writing["PUT"]) * PERIODS + DAILY <= 6000  # each piece is deleted later
