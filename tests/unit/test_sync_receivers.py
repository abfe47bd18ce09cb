"""Under Patroni's strict mode any receiver of WAL can confirm a commit; only a node counts as a synchronous standby."""

from dataclasses import replace

import pytest

from haop.model.config.hosts import HostSpec, HostsSpec
from haop.model.config.spec import Durability
from haop.model.health import assess, commits_wait
from haop.model.server import Sender
from haop.model.settings import ARCHIVE
from haop.model.status import ClusterStatus
from tests.observed import NOW, haop_toml, primary, stopped

ONE_MACHINE = haop_toml(durability=Durability.SYNC, sync_strict=True)
HOSTS = replace(ONE_MACHINE, hosts=HostsSpec.of((HostSpec("h1", "ssh://h1", "10.0.0.1"),)))


def confirmed_by(name, names="ANY 1 (*)"):
    sender = Sender(application_name=name, state="streaming", sync_state="quorum")
    return primary("db1", synchronous_standby_names=names, senders=(sender,))


@pytest.mark.parametrize("name", ["haop_backup", ARCHIVE, "pg_basebackup", "pg_recvlogical"])
def test_a_receiver_that_is_no_node_does_not_satisfy_sync(name):
    node = confirmed_by(name)
    found = {each.code: each.message for each in assess(HOSTS, ClusterStatus((node, stopped("db2")), NOW))}
    assert name in found["sync-unsatisfied"]
    assert commits_wait(HOSTS, node.server)


def test_commits_do_not_wait_if_a_node_confirms_them_or_the_archive_of_one_machine():
    assert not commits_wait(HOSTS, confirmed_by("db2").server)
    assert not commits_wait(ONE_MACHINE, confirmed_by(ARCHIVE, f'ANY 1 ("{ARCHIVE}")').server)
