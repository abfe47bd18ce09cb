"""The endpoint, the notifiers and the commands of a cluster on three hosts, while one of them fails."""

import json
import re
import time
from contextlib import contextmanager
from datetime import timedelta

import psycopg
import pytest

from haop.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.etcd import client
from haop.guard import config as guard
from haop.project import certificates
from haop.system.files import built, shipped
from haop.system.waiting import wait_until
from tests import support
from tests.compose.stacks import docker, haop_subprocess
from tests.conftest import require_compose, require_hosts
from tests.hosts import lab
from tests.hosts.site import Site
from tests.hosts.support import image
from tests.monitoring.receiver import Receiver

pytestmark = pytest.mark.timeout(1200)

PRIMARY, STANDBY = 5450, 5451
END = "(solved|writes are not restored; ended): "


@pytest.fixture(scope="module")
def site():
    require_hosts()
    base, folder = f"postgres:{support.PATRONI_POSTGRES}", shipped("compose") / "endpoint"
    endpoint, notifier = built("haop-endpoint", folder / "Dockerfile", base=base), guard.image(with_prometheus=True)
    docker("build", "--force-rm", "--tag", endpoint, "--build-arg", f"BASE={base}", str(folder))
    docker("build", "--force-rm", "--tag", notifier["image"], str(guard.image_folder()))
    with support.folder() as where:
        images = [image(where / "alone"), ETCD_IMAGE, PROXY_IMAGE, base, endpoint, notifier["image"]]
        with lab.hosts(3, images) as machines, Receiver(machines[0].gateway).running() as receiver:
            made = Site(where, machines, "sync")
            made.receiver, config = receiver, made.root / "haop.toml"
            tables = f'[notify]\n[endpoint]\nlisten = "0.0.0.0"\nallow = ["{machines[0].gateway}/32"]\n'
            config.write_text(f"{config.read_text().replace('require_tls = true', 'require_tls = false')}\n{tables}")
            (made.root / ".env").write_text(f"{(made.root / '.env').read_text()}NOTIFY_URLS={receiver.url}\n")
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


@contextmanager
def dropping(machine, hook, match):
    machine.run("nft", f"table ip drop_test {{ chain it {{ type filter hook {hook} priority -20; {match} drop; }}; }}")
    try:
        yield
    finally:
        machine.run("nft", "delete table ip drop_test")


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


def test_silent_api_of_patroni_costs_no_session(site):
    primary = site.machine(site.primary)
    with connect(site, site.machine(others(site, site.primary)[0])) as session:
        with dropping(primary, "input", "tcp dport 8008"):
            session.execute("SELECT pg_sleep(10)")
            assert {reached(site, machine) for machine in site.machines} == {primary.address}
        assert session.execute("SELECT pg_is_in_recovery()").fetchone() == (False,)


def test_leader_that_is_cut_off_is_not_trusted_even_if_its_patroni_hangs(site):
    old = site.primary
    machine, patroni = (
        site.machine(old),
        "for each in /proc/[0-9]*; do grep -qs 'bin/patron[i]' $each/cmdline && kill -$0 ${each#/proc/}; done; true",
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


def test_watcher_analyses_after_patronis_failover(site):
    site.sql("ALTER TABLE ballast SET (autovacuum_analyze_threshold = 1000000000)")
    site.cluster.runtime.kill(old := site.primary)
    wait_until(
        lambda: (now := site.cluster.engine.observe().primary) and now.name != old,
        deadline=60,
        waiting_for="a failover",
    )
    ((since,),) = site.sql("SELECT now()")
    analysed = f"SELECT last_analyze > '{since}' FROM pg_stat_user_tables WHERE relname = 'ballast'"
    wait_until(lambda: site.sql(analysed) == [(True,)], deadline=90, pause=2, waiting_for="ANALYZE")

    new = next(name for name in others(site, old) if name != site.primary)
    site.haop("switchover", "--yes")  # the third node is still stopped
    assert site.primary == new
    site.ok("up")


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


def test_endpoint_has_findings_and_drills_go_through_it(site):
    site.cluster.runtime.containers("proxy-h2").execute("proxy-h2", "sh", "-c", _SIGNAL_HAPROXY, "STOP", user="99")
    try:
        assert site.findings()["endpoint-refused"]["node"] == "proxy-h2"
    finally:
        site.cluster.runtime.containers("proxy-h2").execute("proxy-h2", "sh", "-c", _SIGNAL_HAPROXY, "CONT", user="99")
    site.await_health()
    report = json.loads(site.haop("drill", "failover", "--yes", "--json").stdout)
    assert '"route": "endpoint"' in json.dumps(report)
    assert re.search(r'"lost(_writes)?": 0', json.dumps(report))
    site.await_health()


def test_endpoint_that_dies_is_started_again_and_reported(site):
    site.receiver.messages.clear()
    report = json.loads(site.haop("drill", "run", "endpoint-killed", "--yes", "--json").stdout)
    assert (report["verdict"], report["lost"], report["refused_writes"] > 0) == ("passed", [], True), report
    wait_until(lambda: "died" in " ".join(site.receiver.titles()), deadline=150, pause=1, waiting_for="the alert")


_SIGNAL_HAPROXY = "for each in /proc/[0-9]*; do grep -qsx haproxy $each/comm && kill -$0 ${each#/proc/}; done; true"


def test_pause_ends_by_itself(site):
    site.ok("guard", "pause", "--for", "20s")
    assert "guard-paused" in site.findings()
    wait_until(lambda: "guard-paused" not in site.findings(), deadline=60, pause=2, waiting_for="the end of the pause")


def test_doctor_finds_a_path_that_drops_large_packets(site):
    def messages():
        checks = json.loads(site.haop("doctor", "--json").stdout)["checks"]
        return [
            each["message"]
            for check in checks
            if check["code"] == "large-packets-dropped"
            for each in check["findings"]
        ]

    assert messages() == []
    with site.deaf("db3", ["db2"], "meta length gt 1300"):
        assert messages() == [f"small packets of db2 reach {site.machine('db3').address}, but large ones do not"]
    site.await_health(180)


def test_sender_that_was_cut_off_is_reported_and_sends_no_old_news(site):
    cluster, receiver = site.cluster, site.receiver
    key, members = f"/haop-notifier/{site.name}/sender", client.members(cluster.project.spec)
    holder = wait_until(lambda: client.get(members, cluster.project.tls, key), deadline=60, waiting_for="a sender")
    machine = site.hosts[holder.partition(" ")[2] or "h1"]
    receiver.messages.clear()

    def silent():
        return [each for each in receiver.titles() if re.search(r": the host \w+ .* does not answer", each)]

    title = f"the host {machine.name} ({machine.address}) does not answer"
    with dropping(machine, "input", 'iifname "eth0"'):
        wait_until(silent, deadline=60, pause=0.5, waiting_for="the message")
        time.sleep(30)  # the host that is cut off finds the two others silent
    wait_until(lambda: len(silent()) > 1, deadline=120, pause=0.5, waiting_for="the recovery")
    site.await_health(180)
    # The host answers some seconds before its endpoint does, so its own end need not say that writes work.
    begun, ended = silent()
    assert begun == f"{site.name}: {title}"
    assert re.fullmatch(f"{site.name}: {END}{re.escape(title)}", ended)
    wait_until(lambda: ": solved: " in receiver.titles()[-1], deadline=60, waiting_for="a last message of recovery")


def test_cluster_is_restored_from_a_host_without_a_node(site):
    config, repository = site.root / "haop.toml", site.root.with_name("backups")
    repository.mkdir()
    del site.nodes["db3"]
    site.edit()
    config.write_text(f'{config.read_text()}[backup]\nrepository = "{repository}"\nhost = "h3"\ntimes = []\n')
    site.haop("up", "--prune", "--yes")
    site.ok("backup")
    site.sql("INSERT INTO numbers VALUES (1)")
    site.ok("restore-point", "good")
    site.sql("INSERT INTO numbers VALUES (2)")
    site.haop("restore", "--to-name", "good", "--yes")
    assert site.sql("SELECT n, (SELECT count(*) FROM ballast) FROM numbers") == [(1, 50000)]
    assert "haop-restore" not in docker("-H", site.hosts["h3"].engine, "volume", "ls")


def test_etcd_trusts_the_renewed_authority_after_the_old_one_has_expired(folder, monkeypatch):
    require_compose()
    with monkeypatch.context() as short:
        short.setattr(certificates, "_VALID", timedelta(seconds=150))
        short.setattr(certificates, "_RENEW_BEFORE", timedelta(0))
        expires = time.time() + 160
        made = support.make_project(folder / "shop", runtime="hosts")
        with support.running(made) as cluster:
            done = haop_subprocess(cluster.project.root, "up", "--yes", seconds=300)
            assert done.code == 0, done.err
            time.sleep(max(0, expires - time.time()))
            done = haop_subprocess(cluster.project.root, "switchover", "--yes", seconds=300)
            assert done.code == 0, done.err + done.out
