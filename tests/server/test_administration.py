"""What happens to a server in a year. In each story the primary then fails: failover and alerts must still work."""

import json
import re
from contextlib import contextmanager

import pytest

from haop.system.waiting import wait_until
from tests.server.host import BACKUPS
from tests.server.owner import CLUSTER, CONFIG, eventually

pytestmark = pytest.mark.timeout(1800)

OTHER = {"db1": "db2", "db2": "db1"}


def test_firewalls(own_server):
    owner, server = own_server, own_server.server
    with undisturbed(owner):
        server.run("ufw", "--force", "enable")
        server.run("ufw", "reload")

    with undisturbed(owner):
        server.run("ufw", "default", "deny", "outgoing")
        eventually(has_problem, owner, "port-blocked")
        assert owner.attempt("haop failover --yes").returncode == 2
        server.run("ufw", "allow", "out", "to", "172.16.0.0/12")  # as the manual says
    kill_primary(owner)

    with undisturbed(owner):  # Debian's nftables.conf begins with `flush ruleset`, which removes Docker's rules
        server.run("systemctl", "enable", "--now", "nftables")
        server.run("systemctl", "reload", "nftables")
    with failover(owner) as primary:
        with owner.alert("has removed Docker's rules"):
            server.run("kill", "-KILL", owner.process_of(primary))
        owner.check_application()
        assert owner.problems()[0]["hint"].startswith("restart Docker")
        assert "restart Docker" in owner.attempt("haop up").stderr
        server.run("systemctl", "restart", "docker")


def test_reboot_late_backup_disk_and_frozen_primary(owner):
    server = owner.server
    assert (owner.primary(), owner.alerts()) == ("db1", [])
    with no_failover(owner):
        server.shut_down()
        with owner.alert("is not mounted"):
            server.start(backup_mount="/media/late")
            owner.check_application()
        assert list(server.path(BACKUPS).iterdir()) == []
        server.run("mount", "--bind", "/media/late", BACKUPS)
    with failover(owner) as primary:
        owner.run(f"docker pause {CLUSTER}-{primary}-1")


def test_full_root_disk(owner):
    server = owner.server
    process = owner.process_of(primary := owner.primary())
    # Blocks that are only allocated take no room on this machine.
    fill = "for size in 1G 32M 1M 4K; do while fallocate -l $size /filler/$((n += 1)); do :; done; done"
    server.run("sh", "-c", f"mkdir /filler; {fill}")
    assert server.run("stat", "--file-system", "--format=%a", "/") == "0"
    with owner.alert(f"no standby could replace {primary}"):
        server.run("kill", "-KILL", process)
    server.run("rm", "-r", "/filler")
    owner.check()
    kill_primary(owner)
    log = owner.run("haop logs --node guard")  # the full disk may have cut a line short
    assert re.findall(r"promoted (db\d)", log)[-1] == owner.primary()


def test_restart_of_docker(owner):
    server = owner.server
    with no_failover(owner):
        server.run("systemctl", "restart", "docker")

    server.path("/etc/docker/daemon.json").write_text(json.dumps({"live-restore": True}))
    server.run("systemctl", "reload", "docker")
    wait_until(
        lambda: server.run("docker", "info", "--format", "{{.LiveRestoreEnabled}}") == "true",
        deadline=60,
        waiting_for="live-restore",
    )
    with undisturbed(owner):
        server.run("systemctl", "restart", "docker")
        with owner.alert("they are running, but not reachable"):
            server.run("systemctl", "stop", "docker.socket", "docker")  # the next start makes a new socket
        server.run("systemctl", "start", "docker")
    kill_primary(owner)
    server.path("/etc/docker/daemon.json").write_text(json.dumps({"live-restore": False}))
    server.run("sync", "/etc/docker/daemon.json")  # for the next boot


def test_guard_under_systemd(owner):
    unit = f"haop-guard-{CLUSTER}"
    owner.server.run("loginctl", "enable-linger", "ops")
    with no_failover(owner):
        owner.edit(CONFIG, "^# service = true", "service = false")
        owner.run("haop up")
        owner.cut_power()
    owner.run(f"systemctl --user is-active {unit}")
    with undisturbed(owner):
        owner.run(f"systemctl --user kill --signal=KILL {unit}")
    kill_primary(owner)


def kill_primary(owner):
    """As the kernel does when memory runs out: Docker then restarts the container, unlike after `docker kill`."""
    with failover(owner) as primary:
        owner.server.run("kill", "-KILL", owner.process_of(primary))


@contextmanager
def failover(owner):
    primary = owner.primary()
    with owner.alert(f"{OTHER[primary]} is the primary now"):
        yield primary
    owner.check()
    assert owner.primary() == OTHER[primary]


@contextmanager
def no_failover(owner):
    timelines = set(owner.ledger().values())
    yield
    owner.check()
    assert set(owner.ledger().values()) == timelines


@contextmanager
def undisturbed(owner):
    """The primary keeps running."""
    started = owner.sql("SELECT pg_postmaster_start_time()")
    yield
    owner.check()
    assert owner.sql("SELECT pg_postmaster_start_time()") == started


def has_problem(owner, code):
    assert code in [problem["code"] for problem in owner.problems()]
