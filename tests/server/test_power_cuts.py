"""Power cuts during a command, and as soon as it has ended. The application returns by itself, or by the first hint."""

from contextlib import contextmanager

import pytest

from haop.core.runtimes.compose.spare_ports import FIRST_PORT
from tests.server.owner import ADOPT, CLUSTER, CONFIG, eventually

pytestmark = pytest.mark.timeout(1800)


def test_adoption(newcomer):
    owner = newcomer
    owner.cut_power_during(ADOPT, "after create containers")
    owner.check_application()
    owner.cut_power_during(ADOPT, "after start db1 and db")
    owner.run(owner.hinted("haop adopt db"))
    owner.cut_power()
    owner.check()
    owner.run("haop drill restore --yes")


def test_failover(own_server):
    owner = own_server
    assert_node_avoids_the_port_that_docker_keeps(owner)

    # Only a command has failure points. The guard is back after the boot, and finds what its own failover would leave.
    owner.run(f"docker pause {CLUSTER}-guard-1 && docker kill {CLUSTER}-db1-1")
    owner.cut_power_during("haop failover --yes", "before haop.core.engines.streaming.members.Members.promote")
    owner.check()
    assert owner.primary() == "db2"

    owner.run(f"docker kill {CLUSTER}-db2-1")
    owner.await_writes()
    eventually(owner.process_of, "db2")  # it is rejoining; for a cut during its start, see the next function
    owner.cut_power()
    owner.check()
    assert owner.primary() == "db1"


def assert_node_avoids_the_port_that_docker_keeps(owner):
    """A cut at one instant of a container's start leaves its port with Docker, which may forward it to another node.

    No failure point is at that instant, so systemd forwards the port.
    """
    first, second = (f"127.0.0.1:{FIRST_PORT + number}" for number in range(2))
    proxy = (f"--socket-property=ListenStream={second}", "/usr/lib/systemd/systemd-socket-proxyd", first)
    owner.run(f"haop guard pause && docker pause {CLUSTER}-notify-1 && docker kill {CLUSTER}-db2-1")
    owner.server.run("systemd-run", "--unit=kept", *proxy)
    owner.run(f"haop guard resume && docker unpause {CLUSTER}-notify-1")
    owner.check()
    assert f"because {FIRST_PORT + 1} was taken" in " ".join(owner.run("haop status").split())
    assert "more than one node" not in "".join(owner.alerts())


def test_up(owner):
    """The change needs new containers for both nodes."""
    owner.edit(CONFIG, r"^\[compose\].*", '[compose]\nshm_size = "300m"')
    owner.cut_power_during("haop up --yes", "after restart db2")
    owner.check()
    owner.run("haop up --yes")
    owner.cut_power()
    owner.check()
    sizes = owner.run(f"docker inspect --format '{{{{.HostConfig.ShmSize}}}}' {CLUSTER}-db1-1 {CLUSTER}-db2-1")
    assert sizes.split() == [str(300 * 2**20)] * 2
    owner.run("haop render --check")


def test_restore(owner):
    with mistake(owner) as restore:
        owner.cut_power_during(restore, "after stop all nodes")
        owner.run(owner.hinted("haop up"))
    with mistake(owner) as restore:
        owner.run(restore)
        owner.cut_power()


def test_upgrade(owner):
    """By a dump, because pg_upgrade needs two images with the same glibc, and minor releases that fit."""
    upgrade = "haop upgrade --to 18 --by-dump"
    owner.cut_power_during(f"{upgrade} --yes", "after stop the standbys, and set their data aside")
    owner.cut_power_during(owner.hinted(upgrade), "after start db. with PostgreSQL 18")
    owner.run(owner.hinted(upgrade))
    owner.cut_power()
    owner.check()
    assert owner.sql("SHOW server_version").startswith("18")
    owner.run("haop drill restore --yes")


@contextmanager
def mistake(owner):
    """Drop a table, and yield the command that returns to the moment before. Only later rows of the old data may go."""
    owner.sql("CREATE TABLE IF NOT EXISTS prices AS SELECT 42")
    before, moment = owner.ledger(), owner.sql("SELECT now()")
    owner.sql("DROP TABLE prices")
    yield f"haop restore cluster --yes --to-time '{moment}'"
    timeline = max(before.values())
    owner.given_up |= {row for row, its in owner.ledger().items() if its == timeline and row not in before}
    owner.check()
    assert owner.sql("TABLE prices") == "42"
