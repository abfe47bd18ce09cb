"""The endpoints of a cluster on three hosts, while one of them fails."""

import psycopg
import pytest

from haop.core.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_hosts
from tests.core.hosts import lab
from tests.core.hosts.site import Site
from tests.core.hosts.support import endpoint_images, image

pytestmark = pytest.mark.timeout(1200)

PRIMARY, STANDBY = 5450, 5451


@pytest.fixture(scope="module")
def site():
    require_hosts()
    with support.folder() as where:
        images = [image(where / "alone"), ETCD_IMAGE, PROXY_IMAGE, *endpoint_images()]
        with lab.hosts(3, images) as machines:
            made = Site(where, machines, "sync")
            config = made.root / "haop.toml"
            tables = f'[endpoint]\nlisten = "0.0.0.0"\nallow = ["{machines[0].gateway}/32"]\n'
            config.write_text(f"{config.read_text().replace('require_tls = true', 'require_tls = false')}\n{tables}")
            made.ok("up", "--yes")
            yield made


def connect(site, machine, port=PRIMARY, **changes):
    login = site.cluster.accounts.application
    target = {"user": login.user, "password": login.password, "dbname": login.database, "sslmode": "disable"}
    return psycopg.connect(
        host=machine.address, port=port, autocommit=True, **{"connect_timeout": 4, **target, **changes}
    )


def reached(site, machine, port=PRIMARY):
    """The host of the node to which that machine's endpoint leads; None if it lets the client wait."""
    try:
        with connect(site, machine, port) as session:
            return session.execute("SELECT host(inet_server_addr())").fetchone()[0]
    except psycopg.OperationalError:
        return None


def others(site, node):
    return [name for name in site.nodes if name != node]


def test_sessions_without_tls_cross_hosts_only_in_a_tunnel(site):
    primary, secrets = site.machine(site.primary), site.cluster.secrets
    far = site.machine(others(site, site.primary)[0])
    with connect(site, far) as session:
        assert session.execute("SELECT host(inet_client_addr())").fetchone() == (primary.address,)
    connect(site, far, sslmode="verify-full", sslrootcert=str(site.root / ".haop/tls/ca.crt")).close()
    with pytest.raises(psycopg.OperationalError, match=r"no pg_hba\.conf entry"):
        connect(site, primary, 5432)
    with pytest.raises(psycopg.OperationalError, match="server closed the connection"):
        connect(site, primary, 8432)
    with pytest.raises(psycopg.OperationalError, match=r"pg_hba\.conf rejects"):
        connect(site, far, user="postgres", password=secrets.postgres_password)


def test_leader_that_is_cut_off_is_not_trusted_even_if_its_patroni_hangs(site):
    old = site.primary
    machine, patroni = (
        site.machine(old),
        "for each in /proc/[0-9]*; do grep -qs 'agent.patron[i]' $each/cmdline && kill -$0 ${each#/proc/}; done; true",
    )
    containers = site.cluster.runtime.containers(old)
    containers.execute(old, "sh", "-c", patroni, "STOP")
    try:
        with site.deaf(old, others(site, old)):
            wait_until(lambda: not reached(site, machine), deadline=40, waiting_for="its endpoint to let clients wait")
            assert site.sql("SELECT pg_is_in_recovery()", old) == [(False,)]
            elsewhere = site.machine(others(site, old)[0])
            wait_until(
                lambda: reached(site, elsewhere) not in {None, machine.address}, deadline=60, waiting_for="a failover"
            )
    finally:
        containers.execute(old, "sh", "-c", patroni, "CONT")
    site.await_health(180)


def test_port_for_reads_leaves_a_standby_that_does_not_stream(site):
    machine = site.machine(site.primary)
    stale = next(name for name in site.nodes if site.machine(name).address == reached(site, machine, STANDBY))
    with site.deaf(stale, [site.primary], "tcp sport 5432"):
        wait_until(
            lambda: reached(site, machine, STANDBY) not in {None, site.machine(stale).address},
            deadline=30,
            waiting_for="another standby",
        )
    site.await_health()
