"""How long a distant follower's clone and promotions take, and what a power cut loses."""

import os
import pty
import re
import subprocess
import sys
import time

import pytest

from haop.core.project import load
from tests.journeys.images import IMAGE
from tests.journeys.owner import Shell
from tests.journeys.site import COMPOSE_FILE, OLD, adopt, site_of, sql

pytestmark = [pytest.mark.alone, pytest.mark.timeout(2400)]


@pytest.fixture
def site(folder, monkeypatch):
    monkeypatch.delenv("HAOP_TIME_SCALE", raising=False)
    with site_of(2, folder) as made:
        yield made


def follow(site):
    first, second = site.shells
    second.folder.parent.mkdir(exist_ok=True)
    first.run("cp", "--archive", str(first.folder), str(second.folder))
    return second.transcript("follow", f"ssh://root@{first.host.address}{first.folder}", "--yes").stderr


def start_load(shell):
    """100 commits a second through `db`, whenever it takes them."""
    password = re.search(r"POSTGRES_PASSWORD=(\S+)", (shell.folder / COMPOSE_FILE).read_text())[1]
    pgbench = f"PGPASSWORD={password} pgbench --username=miniflux --host=db --no-vacuum --rate=100 --time=3600"
    loop = f"echo 'INSERT INTO beats DEFAULT VALUES' >/tmp/f; while :; do {pgbench} -f /tmp/f miniflux; sleep 0.1; done"
    shell.run("docker", "run", "--detach", "--network=miniflux_default", "--entrypoint=sh", IMAGE, "-c", loop)


def seconds_of_pg_basebackup(first, second):
    """From the primary to the second host, through a plain forwarder."""
    name, project = first.status()["cluster"], load(first.folder / OLD)
    config = "listen l\n bind :6000\n timeout connect 9s\n server s db1.replication:5432\n"
    haproxy = "/opt/haproxy/haproxy --library-path /opt/haproxy/lib /opt/haproxy/program"
    script = f'printf %s "$0" >/tmp/c; sleep 3; exec {haproxy} -f /tmp/c'
    proxy = first.run("docker", "inspect", "--format={{.Config.Image}}", f"{name}-endpoint-replica-1")
    first.run("docker", "run", "-d", "--name=plain", "-p6000:6000", "--entrypoint=sh", proxy, "-c", script, config)
    first.run("docker", "network", "connect", f"{name}-replication", "plain")
    time.sleep(5)
    secrets, begun = project.secrets(), time.monotonic()
    source = f"host={first.host.address} port=6000 user={secrets.replication_user} sslmode=require connect_timeout=9"
    backup = ("--entrypoint=pg_basebackup", "--volume=/copy", IMAGE, "-D", "/copy/data", "-c", "fast", "-d", source)
    second.run("docker", "run", "--name=copy", "--env=PGPASSWORD", *backup, PGPASSWORD=secrets.replication_password)
    seconds = time.monotonic() - begun
    second.run("docker", "rm", "--volumes", "copy")
    return seconds


def promote_alone(shell):
    """Returns the time of the answer."""
    ours, theirs = pty.openpty()
    argv = (*shell.host.inside, sys.executable, "-m", "haop", "-C", shell.folder, "promote", "--accept-loss")
    environment = {name: value for name, value in os.environ.items() if name != "DOCKER_HOST"}
    with subprocess.Popen(
        argv, stdin=theirs, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=environment
    ) as haop:
        shown = b""
        while b"[y/N]" not in shown and (piece := haop.stdout.read1()):
            shown += piece
        answered_at = time.time()
        os.write(ours, b"y\n")
        print((shown + haop.stdout.read()).decode())
    os.close(ours)
    os.close(theirs)
    return answered_at


@pytest.mark.soak
def test_figures_at_5_gb_with_a_round_trip_of_40_ms(site):
    """All times are those of commits, and the two hosts have one clock."""
    (h1, h2), (first, second) = site.hosts, site.shells
    fill = ("docker", "compose", "exec", "-T", "db", "pgbench", "--username=miniflux", "--initialize", "--scale=340")
    adopt(site, lambda shell: shell.run(*fill, "--init-steps=dtGp", "miniflux"))
    sql(first, "CREATE TABLE beats (at float8 DEFAULT extract(epoch FROM clock_timestamp()))")
    h2.run("iptables", "-I", "FORWARD", "-i", "far", "-j", "ACCEPT")  # Docker's rules would drop the delayed packets
    h2.run("iptables", "-t", "raw", "-I", "PREROUTING", "-i", "far", "-j", "CT", "--notrack")
    with h2.latency_to(h1, 0.04):
        plain = seconds_of_pg_basebackup(first, Shell(h2, "/"))
        clone = float(re.search(r"ok clone the source to db1 +([\d.]+) s", follow(site))[1])
        print(f"the clone took {clone:.1f} s, pg_basebackup {plain:.1f} s")
        for shell in site.shells:
            start_load(shell)
        time.sleep(10)
        second.haop("promote", "--yes")
        gap = float(sql(second, "SELECT max(gap) FROM (SELECT at - lag(at) OVER (ORDER BY at) FROM beats) AS g (gap)"))
        print(f"the hand-over stopped writes for {gap:.2f} s")
        time.sleep(10)
        cut_at = time.time()
        h2.power_off()
    answered_at = promote_alone(first)
    lost = cut_at - float(sql(first, f"SELECT max(at) FROM beats WHERE at < {answered_at}"))
    wait = float(sql(first, f"SELECT min(at) FROM beats WHERE at > {answered_at}")) - answered_at
    print(f"the power cut lost {lost:.3f} s of commits; the first write came {wait:.2f} s after the answer")
    assert (clone <= 1.2 * plain, gap <= 5, lost < 1, wait <= 5) == (True,) * 4
