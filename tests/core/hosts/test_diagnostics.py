"""Diagnostics over three hosts: blocked commits, disks, etcd, WAL, other operators, and ssh."""

import json
import re
import shutil
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest

from haop.clients.etcd import client
from haop.core.cluster import Cluster
from haop.core.engines.patroni import dynamic_configuration
from haop.core.engines.patroni.services import ETCD_IMAGE
from haop.core.operations import status
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.core.runtimes.hosts import ssh
from haop.errors import HostUnreachable
from haop.model.config.sections import image_layout
from haop.model.finding import Severity
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_hosts
from tests.core.hosts.lab import hosts
from tests.core.hosts.support import doctor_findings, image

MB = 2**20
DISK_MB = 400  # the size of db1's disk
DATA = image_layout(support.PATRONI_POSTGRES).data


@pytest.fixture(scope="module")
def lab():
    require_hosts()
    with support.folder() as folder:
        images = [image(folder / "alone"), ETCD_IMAGE, f"postgres:{support.PATRONI_POSTGRES}"]
        with hosts(3, images) as machines:
            cluster = support.make_project(
                folder / "shop",
                runtime="hosts",
                hosts=[host.option for host in machines],
                durability="sync",
                nodes=3,
                parameters={"max_slot_wal_keep_size": "64MB", "wal_keep_size": "32MB"},
            )
            cluster.runtime.create(cluster.services(), support.Quiet().step)
            volume = machines[0].folder / f"docker/volumes/{cluster.project.spec.name}_db1/_data"
            options = f"size={DISK_MB}m,uid=999,gid=999,mode=700"
            run((*machines[0].inside, "mount", "-t", "tmpfs", "-o", options, "tmpfs", str(volume)))
            up(cluster, support.Quiet())
            yield cluster, machines


@pytest.fixture
def shop(lab):
    support.await_health(lab[0], deadline=90)
    return lab[0]


@pytest.fixture
def command(haop, shop):
    return lambda *arguments: haop("-C", str(shop.project.root), *arguments)


@pytest.fixture
def docker(lab):
    """A function that runs a Docker command on the container of a service."""
    cluster, machines = lab
    spec, engines = cluster.project.spec, {host.name: host.engine for host in machines}

    def act(verb, service, *more):
        return run(("docker", "-H", engines[spec.host_of(service)], verb, f"{spec.name}-{service}-1", *more)).stdout

    return act


def findings_by_code(cluster):
    return {finding.code: finding for finding in status.observe(cluster).findings}


def json_lines(done):
    assert done.code == 0, done.err
    return [json.loads(line) for line in done.out.splitlines()]


def ask_etcd(cluster, what, **document):
    return client.request(cluster.engine.voters(), cluster.project.tls, what, document)


@contextmanager
def edited(cluster, old, new):
    config = cluster.project.root / "haop.toml"
    before = config.read_text()
    assert old in before
    config.write_text(before.replace(old, new))
    try:
        yield Cluster.of(load_folder(cluster.project.root))
    finally:
        config.write_text(before)


def etcd_sizes(cluster):
    asked = (
        client.request([member], cluster.project.tls, "maintenance/status", {}) for member in cluster.engine.voters()
    )
    return [int(each["dbSize"]) for each in asked]


def bloat_etcd(cluster):
    """Fill etcd with 24 MB of garbage, and return the revision to compact to."""
    key, value = b64encode(b"/garbage").decode(), b64encode(bytes(MB)).decode()
    for _ in range(24):
        ask_etcd(cluster, "kv/put", key=key, value=value)
    wait_until(lambda: min(etcd_sizes(cluster)) > 20 * MB, deadline=30, waiting_for="etcd's files to grow")
    return ask_etcd(cluster, "kv/deleterange", key=key)["header"]["revision"]


def test_keys_without_effect_are_reported(shop, command):
    with edited(shop, "[objectives]", '[guard]\nenabled = false\n[local]\nuser = "ops"\n[objectives]') as cluster:
        finding = findings_by_code(cluster)["key-ignored"]
        assert (finding.severity, finding.message.rpartition(": ")[2]) == (Severity.INFO, "guard.enabled, local.user")
        assert command("up").code == command("status").code == 0
    assert command("up").code == 0


def test_ssh_alias_keeps_its_case_and_refused_forwarding_is_reported(shop, lab):
    machine = lab[1][0]
    keys, alias = machine.folder.parent, f"Shop-{shop.project.spec.name}"
    config, authorized = Path(f"/etc/ssh/ssh_config.d/{alias}.conf"), keys / "id.pub"
    host = replace(shop.project.spec.hosts.machines[0], docker=f"ssh://root@{alias}")
    key = authorized.read_text()
    known = f" IdentityFile {keys}/id\n GlobalKnownHostsFile {keys}/known_hosts\n"
    config.write_text(f"Host {alias}\n HostName {machine.address}\n{known}")
    try:
        with pytest.raises(HostUnreachable, match="Docker on h1 does not answer"):
            ssh.engine(replace(host, docker=f"{host.docker}/run/no-docker.sock"))
        authorized.write_text(f"no-port-forwarding {key}")
        with pytest.raises(HostUnreachable, match="the ssh server of h1 refuses to forward"):
            ssh.engine(host)
        authorized.write_text(key)
        assert run(("docker", "-H", ssh.engine(host), "info", "--format", "{{.Name}}")).stdout.strip() == "h1"
    finally:
        authorized.write_text(key)
        config.unlink()


def test_logs_include_etcd(command, docker):
    docker("restart", "etcd-h3")
    entries = json_lines(command("logs", "--json", "--since", "1m", "--level", "warning", "--node", "etcd-h1"))
    assert {each["node"] for each in entries} == {"etcd-h1"}
    assert not [each for each in entries if '"ts"' in each["message"]]
    assert {"db1", "etcd-h1", "haop"} <= {each["node"] for each in json_lines(command("logs", "--json"))}


def test_a_watcher_defragments_etcd(shop, docker):
    revision = bloat_etcd(shop)
    ask_etcd(shop, "kv/compaction", revision=revision, physical=True)  # as etcd does every hour

    def is_freed():
        ask_etcd(shop, "kv/put", key=b64encode(b"/garbage").decode())  # pages become free with later commits
        asked = (client.request([each], shop.project.tls, "maintenance/status", {}) for each in shop.engine.voters())
        return all(int(each["dbSizeInUse"]) < 4 * MB for each in asked)

    wait_until(is_freed, deadline=30, pause=0.2, waiting_for="the compaction on every member")
    docker("restart", "watch-h2")  # the watcher checks at its start, then every ten minutes
    wait_until(lambda: max(etcd_sizes(shop)) < 4 * MB, deadline=60, pause=0.5, waiting_for="etcd's files to shrink")


def test_pause_by_another_operator_shows_in_events_and_status(shop, command, haop, docker, folder):
    other = folder / "other"
    other.mkdir()
    shutil.copy(shop.project.root / "haop.toml", other)
    assert haop("-C", str(other), "join").code == 0
    assert haop("-C", str(other), "guard", "pause").code == 0
    primary = support.primary_of(shop)
    try:
        for root in (shop.project.root, other):
            actions = [each["action"] for each in json_lines(haop("-C", str(root), "events", "--json"))]
            assert (actions.count("guard pause"), actions.count("init")) == (1, 1)
        wait_until(
            lambda: shop.engine.call_api(primary, "/patroni").body.get("pause"), deadline=30, waiting_for="the pause"
        )
        docker("pause", primary)
        assert {"no-primary", "guard-paused"} <= findings_by_code(shop).keys()
    finally:
        shop.runtime.resume(primary)
        assert command("guard", "resume").code == 0


def test_a_primary_with_a_full_disk_is_not_healthy(shop, command, docker):
    if support.primary_of(shop) != "db1":
        assert command("switchover", "--to", "db1", "--yes").code == 0
    kind, size = docker("exec", "db1", "df", "--output=fstype,size", "-BM", DATA).split()[-2:]
    assert (kind, size) == ("tmpfs", f"{DISK_MB}M"), "only a file system of this test is filled"
    link = support.connect(shop, "db1", shop.accounts.admin)  # a login may have to write the relation cache's file
    docker("exec", "db1", "sh", "-c", f'head -c {DISK_MB}M /dev/zero >"$PGDATA.filler" || true')
    try:
        with link, pytest.raises(psycopg.errors.DiskFull):
            link.execute("CREATE TABLE public.no_room AS SELECT 1")
        done = command("status")
        assert done.code == 3
        assert "the disk of db1 is full" in done.out
    finally:
        docker("exec", "db1", "rm", f"{DATA}.filler")
    assert "disk-full" not in findings_by_code(shop)


def test_without_standbys_commits_block_only_with_sync_strict(shop, command):
    primary = support.primary_of(shop)

    def has_lost_both():
        return not support.sql(shop, primary, "SELECT FROM pg_stat_replication WHERE sync_priority > 0")

    def waiting_write(pool, table):
        """The write waits for as long as `haop up` runs, so its time limit begins with `result`."""
        write = pool.submit(support.sql, shop, primary, f"CREATE TABLE {table} AS SELECT 1", answer_seconds=600)
        waits = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        wait_until(lambda: support.sql(shop, primary, waits), deadline=30, waiting_for="the commit to wait")
        return write

    with edited(shop, "# sync_strict", "sync_strict") as strict, ThreadPoolExecutor() as pool:
        dynamic_configuration.converge(strict.engine, primary)
        for node in shop.engine.observe().standbys:
            shop.runtime.kill(node.name)
        wait_until(has_lost_both, deadline=30, waiting_for="Patroni to notice")
        write = waiting_write(pool, "one_copy")
        assert "commits are blocked" in findings_by_code(strict)["sync-unsatisfied"].message

        dynamic_configuration.converge(shop.engine, primary)
        write.result(timeout=30)
        assert "on the primary only" in findings_by_code(shop)["sync-unsatisfied"].message

        dynamic_configuration.converge(strict.engine, primary)
        write = waiting_write(pool, "two_copies")
        done = command("up", "--yes")
        assert done.code == 0, done.out + done.err
        write.result(timeout=30)

        for node in shop.engine.observe().standbys:
            shop.runtime.kill(node.name)
        wait_until(has_lost_both, deadline=30, waiting_for="Patroni to notice")
        shop.runtime.stop(primary)
        shop.runtime.start(strict.services()[primary])
        wait_until(lambda: shop.engine.observe().primary, deadline=90, waiting_for="the primary to start again")
        write = waiting_write(pool, "after_a_restart")
        assert command("up", "--yes").code == 0
        write.result(timeout=30)
    assert command("up", "--yes").code == 0


def test_standby_missing_wal_needs_rebuild(shop, command):
    primary, name = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.stop(name)
    for _ in range(8):
        support.sql(shop, primary, "SELECT pg_logical_emit_message(true, 'test', ''); SELECT pg_switch_wal()")
    support.sql(shop, primary, "CHECKPOINT")

    def is_replaced():
        slot = shop.engine.observe().slot(name)
        return slot and slot.wal_status == "reserved"

    wait_until(is_replaced, deadline=60, pause=0.5, waiting_for="Patroni to replace the lost slot")
    done = command("up", "--yes")
    assert (done.code, f"haop rebuild {name}" in done.err) == (1, True), done.out + done.err
    assert f"haop rebuild {name}" in findings_by_code(shop)["wal-removed"].hint
    done = command("rebuild", name, "--yes")
    assert done.code == 0, done.out + done.err


def test_doctor_finds_latency_closed_port_and_package_drift(haop, shop, lab):
    first, _, third = lab[1]
    assert not {"hosts-far", "host-port-closed", "packages-differ"} & {code for code, _ in doctor_findings(haop, shop)}
    with third.latency_to(first, 0.08):
        assert int(re.search(r"takes (\d+) ms", doctor_findings(haop, shop)["hosts-far", "db3"]["message"])[1]) >= 80
    shop.runtime.containers("db3").execute("db3", "dpkg", "--purge", "nftables", user="0")
    third.run("nft", "table inet closed { chain in { type filter hook input priority 0; tcp dport 2380 drop; }; }")
    try:
        found = doctor_findings(haop, shop)
    finally:
        third.run("nft", "delete table inet closed")
    assert "port 2380 of etcd-h3" in found["host-port-closed", "db1"]["message"]
    assert "nftables" in found["packages-differ", "db3"]["message"]
