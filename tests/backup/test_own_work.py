"""`haop backup changes` does not list haop's own work, also if its tables exist only for seconds."""

import time
from datetime import UTC, datetime

import pytest

from haop.backup.changes import names
from haop.backup.changes.listing import find
from haop.backup.changes.model import Kind, Query
from tests import support
from tests.backup.support import archived, repository, take_backup, write
from tests.support import Quiet


@pytest.fixture(scope="module")
def shared(runtime):
    with archived(runtime, more="times = []\naccept_same_disk = true") as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


def query(cluster, statement):
    support.sql(cluster, support.primary_of(cluster), statement, database="shop")


def postpone_periodic_names(cluster):
    state = repository(cluster) / "names/state"
    state.write_text(f"{state.read_text().rpartition(' ')[0]} {time.time() + 600:.0f}\n")


@pytest.mark.parametrize(
    "commands",
    [
        ["drill failover --yes"],
        ["drill restore --yes"],
        ["check", "switchover --yes", "up --yes", "backup verify", "restore-point mark"],
    ],
    ids=lambda commands: commands[0],
)
def test_only_the_table_of_the_user_is_listed(shared, haop, commands):
    since = datetime.now(UTC)
    query(shared, "CREATE SCHEMA haop_drills; CREATE TABLE haop_drills.writes (id int)")
    names.record(shared)
    postpone_periodic_names(shared)
    for command in commands:
        done = haop("-C", str(shared.project.root), *command.split())
        assert done.code == 0, done
    query(shared, "DROP SCHEMA haop_drills CASCADE")
    with find(shared, Query(since=since), Quiet()) as listing:
        assert [(each.kind, each.table) for each in listing.changes] == [(Kind.DROPPED, ("haop_drills", "writes"))]
