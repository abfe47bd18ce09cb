"""An adopted application moves to three hosts, outlives the first and a power cut of all, and moves back."""

import json
import re
import shutil
import time
from contextlib import contextmanager

import pytest

from haop.core.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.system.waiting import wait_until
from tests import support
from tests.applications.writers import writing
from tests.conftest import require_hosts
from tests.core.hosts.support import image
from tests.journeys.images import IMAGE
from tests.journeys.owner import Shell
from tests.journeys.site import ALERT_SECONDS, COMPOSE_FILE, OLD, adopt, site_of, sql

pytestmark = [pytest.mark.alone, pytest.mark.timeout(2400)]

NEW = "on-hosts"
NAME = f"{NEW} (miniflux)"  # in the title of each message
QUIET_SECONDS = 45  # after the last message of an incident: three refreshes of the notifier


@pytest.fixture
def site(folder, monkeypatch):
    require_hosts()
    monkeypatch.delenv("HAOP_TIME_SCALE", raising=False)
    with support.folder() as other:
        needed = [image(other / "alone", 18), ETCD_IMAGE, PROXY_IMAGE]
    with site_of(3, folder, needed) as made:
        for host in made.hosts:
            made.mount_disk(host)
        yield made


def copy_application(site, shell):
    """As git would: without haop's passwords and records."""
    shutil.copytree(site.shells[0].folder, shell.folder, ignore=shutil.ignore_patterns(".env", ".haop", OLD))
    shell.haop("join")
    return site.start_application(shell)


@contextmanager
def restore_point(shell, client, name):
    """The block begins after it; afterwards the table is restored to it, and has just the rows of that moment."""
    expected = client.read()
    shell.haop("restore-point", name)
    yield
    schema = re.search(
        r"restored_\w+", shell.haop("restore", "table", "--sql-only", "public.categories", "--to-name", name)
    )[0]
    assert set(sql(shell, f"SELECT title FROM {schema}.categories").splitlines()) == expected


def lose(site, host, shell, client):
    """It has the primary at that moment."""
    node = f"db{site.hosts.index(host) + 3}"
    if json.loads(shell.haop("status", "--json"))["primary"] != node:
        shell.haop("switchover", "--to", node, "--yes")
    site.receiver.messages.clear()
    with writing(client, f"loss of {host.name}", site.acknowledged):
        host.power_off()
        lost_at = time.time()
        title = f"{NAME}: the host {host.name} ({host.address}) does not answer"
        wait_until(lambda: title in site.receiver.titles(), deadline=180, pause=0.2, waiting_for="the message")
    (message,) = (each for each in site.receiver.messages if each["title"] == title)
    print(f"{host.name} was named after {message['received'] - lost_at:.0f} s: {site.receiver.titles()}")
    assert message["received"] - lost_at < ALERT_SECONDS
    assert site.acknowledged <= client.read()


def messages_of_incident(site, last):
    """Wait for its last message, and check all that it has sent."""
    receiver = site.receiver
    try:
        wait_until(lambda: last in str(receiver.titles()), deadline=420, waiting_for=f"the message '{last}'")
        time.sleep(QUIET_SECONDS)
    finally:
        print(*(f"{each['received']:.0f} {each['title']}\n{each['message']}\n" for each in receiver.messages), sep="\n")
    sent = [
        {"title": each["title"], **dict(re.findall(r"(?m)^(\w+): (.*)", each["message"]))} for each in receiver.messages
    ]
    notices = [each for each in sent if each.get("More") == "haop explain commits-discarded"]  # if some were waiting
    sent = [each for each in sent if each not in notices]
    assert len(notices) <= 1
    assert len(sent) <= 3
    assert all(each["title"].startswith(f"{NAME}: ") for each in sent)
    assert (last in sent[-1]["title"], sent[-1]["Writes"].partition(";")[0]) == (True, "work")
    assert not [each for each in sent[:-1] if "solved" in each["title"]]
    assert not re.search("possibly.*nothing", " ".join(each["Lost"] for each in sent))
    receiver.messages.clear()
    return sent


def power_on(site, hosts):
    for host in hosts:
        host.start()
        site.mount_disk(host)


def move(site, client):
    hosts = [f"--host={host.option}" for host in site.hosts]
    for taken in (".", "miniflux"):  # the application's folder, and the name of its Compose project
        site.shells[0].haop("move", taken, *hosts, "--yes", code=2)
        assert not (site.shells[0].folder / taken / "haop.toml").exists()
    Shell(site.hosts[2], "/").run("docker", "rmi", IMAGE)  # only the first host has it
    with writing(client, "move", site.acknowledged):
        site.shells[0].haop("move", NEW, *hosts, "--yes")
    assert site.acknowledged <= client.read()
    site.shells[0].haop("check")


def hints(shell):
    findings = json.loads(shell.haop("status", "--json", code=3))["findings"]
    return " ".join(finding["hint"] or "" for finding in findings)


def test_application_outlives_its_first_host_and_moves_back(site):
    first, client = site.shells[0], adopt(site)
    files = {name: (first.folder / name).read_bytes() for name in (COMPOSE_FILE, "docker-compose.override.yml")}
    move(site, client)
    first.haop("backup")
    assert json.loads(first.haop("status", "--json"))["cluster"] == NEW
    plain = ("docker", "compose", "exec", "-T", "db", "/usr/lib/postgresql/18/bin/psql", "sslmode=disable host=db")
    assert "pg_hba.conf rejects" in first.attempt(*plain, "-U", "postgres").stderr, "haop's roles need TLS"
    kill_postgres(site, client)
    outlive_the_first_host(site)
    prune_the_second_host(site)
    client = cut_all_power(site)
    lose_the_endpoint(site)
    first.haop("up", "--yes")
    move_back(site, client)
    assert {name: (first.folder / name).read_bytes() for name in files} == files


def kill_postgres(site, client):
    """The same node starts again, without a failover."""
    first = site.shells[0]
    node = first.status()["primary"]
    shell, container = Shell(site.hosts[int(node.removeprefix("db")) - 3], "/"), f"{NEW}-{node}-1"
    with writing(client, "kill", site.acknowledged):
        shell.run("docker", "exec", container, "sh", "-c", 'kill -KILL "$(head -n 1 "$PGDATA/postmaster.pid")"')
        wait_until(lambda: first.status()["primary"], deadline=60, waiting_for="a primary")
    log = shell.attempt("docker", "logs", "--since=90s", container)
    print(log.stderr, shell.attempt("docker", "logs", "--since=90s", "miniflux-db-1").stdout)
    assert (first.status()["primary"], "haop has woken the HA loop" in log.stderr) == (node, True)
    assert shell.run("docker", "inspect", "--format={{.HostConfig.CpuShares}}", container) == "4096"


def prune_the_second_host(site):
    second = site.shells[1]
    second.run("docker", "compose", "down")
    second.run("docker", "system", "prune", "--volumes", "--force")
    site.start_application(second).write("After the prune")
    second.run("docker", "compose", "down")


def cut_all_power(site):
    site.receiver.messages.clear()
    for host in site.hosts:
        host.power_off()
    power_on(site, site.hosts)
    client = site.start_application(site.shells[0])
    sent = messages_of_incident(site, "all hosts were down")
    assert "endpoint" not in str([each["title"] for each in sent])
    assert site.acknowledged <= client.read()
    return client


def lose_the_endpoint(site):
    first = site.shells[0]
    report = json.loads(first.haop("drill", "run", "endpoint-killed", "--yes", "--json"))
    assert (report["settings"]["route"], report["lost"]) == ("endpoint", [])
    first.run("docker", "compose", "stop", "db")
    wait_until(lambda: "db is stopped on h1" in str(site.receiver.messages), deadline=180, waiting_for="the alert")
    first.run("docker", "compose", "up", "--detach", "db")


def outlive_the_first_host(site):
    second = site.shells[1]
    client = copy_application(site, second)
    with restore_point(second, client, "before-the-loss"):
        lose(site, site.hosts[0], second, client)
        assert not re.search(r"--node (db3|\w+-h1|backup|notify)\b(?!-)|docker logs", hints(second))
        assert json.loads(second.haop("backup", "list", "--json"))["backups"]
    power_on(site, site.hosts[:1])
    sent = messages_of_incident(site, "solved: the host h1")
    assert "is the primary now" in str([each["What"] for each in sent])


def move_back(site, client):
    first = site.shells[0]
    with writing(client, "move back", site.acknowledged):
        assert f"{NEW} down --volumes" in " ".join(first.transcript("move", "--back", "--yes").stderr.split())
    assert site.acknowledged <= client.read()
    first.haop("-C", NEW, "down", "--volumes", "--yes")
    assert f"haop-endpoint-{NEW}" not in site.shells[1].run("docker", "volume", "ls")
    client.write("After the new cluster")
    assert json.loads(first.haop("status", "--json"))["cluster"] == OLD


@pytest.mark.soak
def test_move_of_5_gb_under_load_stops_writes_for_at_most_10_s(site):
    """The gap is the longest time between two commits of the application, by the server's clock."""
    first, pgbench = site.shells[0], ("pgbench", "--username=miniflux", "--host=db", "--no-vacuum", "miniflux")
    fill = ("docker", "compose", "exec", "-T", "db", "pgbench", "--username=miniflux", "--initialize", "--scale=340")
    client = adopt(site, lambda shell: shell.run(*fill, "--init-steps=dtGp", "miniflux"))
    sql(first, "ALTER TABLE categories ADD at timestamptz DEFAULT clock_timestamp()")
    password = re.search(r"POSTGRES_PASSWORD=(\S+)", (first.folder / COMPOSE_FILE).read_text())[1]
    load = f"while :; do PGPASSWORD={password} {' '.join(pgbench)} --client=4 --rate=100 --time=3600; sleep 0.1; done"
    first.run("docker", "run", "--detach", "--network=miniflux_default", "--entrypoint=sh", IMAGE, "-c", load)
    move(site, client)
    gaps = "SELECT extract(epoch FROM at - lag(at) OVER (ORDER BY at)) FROM categories WHERE title LIKE 'During%'"
    gap = float(sql(first, f"SELECT max(gap) FROM ({gaps}) AS gaps (gap)"))
    facts = sql(first, "SELECT pg_size_pretty(pg_database_size('miniflux')), count(*) FROM pgbench_history")
    print(f"writes stopped for {gap:.1f} s; size and transactions of pgbench: {facts}")
    assert gap <= 10
