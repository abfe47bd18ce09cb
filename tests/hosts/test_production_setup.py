"""Production setup on three hosts: pg_hba.conf, firewalls, init scripts, a watchdog.

The tests share one cluster. A fourth machine, outside the cluster, runs an application and a second operator.
"""

import gzip
import json
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.engines.patroni.services import PROXY_IMAGE
from haop.operations import render
from haop.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import with_repository
from tests.conftest import require_hosts
from tests.hosts.lab import Host, hosts
from tests.hosts.support import Writer

# A real watchdog would reset this machine. This device is a /dev/null in each host's mount namespace.
WATCHDOG = "/dev/shm/watchdog"  # noqa: S108 - see above
SCRIPTS = {
    "1.sql": b"CREATE TABLE ran (script text, place text DEFAULT current_database()); ALTER TABLE ran OWNER TO shop;"
    b"COPY ran (script) FROM '/docker-entrypoint-initdb.d/rows.txt'",
    "2.sh": b'"${psql[@]}" -c "INSERT INTO ran VALUES (\'sh\')"\necho "work_mem = 7MB" >>"$PGDATA/postgresql.conf"',
    "3.sql.gz": gzip.compress(b"INSERT INTO ran VALUES ('gz')"),
    "rows.txt": b"sql\n",
}
CLIENT = "import psycopg, sys; print(psycopg.connect(sys.stdin.read().strip()).execute('SELECT 42').fetchone()[0])"
FETCH = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1]).read())"
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 1)"


def on(machine, *argv, given=None):
    """Run a program on a machine; None means this machine."""
    inside = (*machine.inside, "env", f"--chdir={Path.cwd()}") if machine else ()
    return subprocess.run((*inside, *map(str, argv)), input=given, capture_output=True, text=True, check=False)


def succeeded(done):
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@dataclass
class Rented:
    root: Path
    hosts: list[Host]
    other: Host
    first_up: subprocess.CompletedProcess | None = None

    @property
    def cluster(self):
        return Cluster.of(load(self.root))

    def haop(self, *arguments, machine=None, root=None):
        return on(machine, sys.executable, "-m", "haop", "-C", root or self.root, *arguments)

    def edit(self, pattern, text):
        config = self.root / "haop.toml"
        changed, count = re.subn(pattern, text, config.read_text(), count=1, flags=re.MULTILINE)
        assert count
        config.write_text(changed)

    @contextmanager
    def edited(self, pattern, text):
        before = (self.root / "haop.toml").read_text()
        self.edit(pattern, text)
        try:
            yield
        finally:
            (self.root / "haop.toml").write_text(before)

    def address(self, number):
        return f"{self.other.address.rpartition('.')[0]}.{number}"

    def readdress(self, number):
        """Give the fourth machine a new address."""
        self.other.run("ip", "addr", "flush", "dev", "eth0")
        self.other.run("ip", "addr", "add", f"{self.address(number)}/24", "dev", "eth0")

    def application(self, *options):
        """Connect from the fourth machine, with only the output of `haop dsn --script`."""
        script = succeeded(self.haop("dsn", "--script", "/run/app's/ca.crt", "--show-password", *options))
        assert str(self.root) not in script
        return on(self.other, sys.executable, "-c", CLIENT, given=succeeded(on(self.other, "sh", given=script)))


def _images(folder):
    """Build the images once on this machine: a build on each host would take minutes."""
    made = support.make_project(folder / "alone", runtime="hosts")
    with (made.project.root / "haop.toml").open("a") as config:
        config.write("\n[pooler]\n[monitoring]\n")
    made = Cluster.of(load(made.project.root))
    render.write(made.project, made.stack())
    try:
        made.runtime.create(made.services(), support.Quiet().step)
    finally:
        made.runtime.down(volumes=True, report=print)
    return [PROXY_IMAGE, f"postgres:{support.PATRONI_POSTGRES}", *{each.image for each in made.services().values()}]


@pytest.fixture(scope="module")
def rented():
    require_hosts()
    with support.folder() as folder, hosts(4, _images(folder)) as (*machines, other):
        support.make_project(folder / "shop", runtime="hosts", hosts=[host.option for host in machines], nodes=3)
        made = Rented(folder / "shop", machines, other)
        for host in machines:
            stand_in = f"mount -t tmpfs tmpfs /dev/shm && mknod -m 600 {WATCHDOG} c 1 3 && chown 999 {WATCHDOG}"
            succeeded(on(host, "sh", "-c", stand_in))
        # h3's source address differs from its address in haop.toml, as with a floating IP.
        machines[2].run("ip", "addr", "add", f"{made.address(33)}/32", "dev", "eth0")
        machines[2].run("ip", "route", "replace", f"{made.address(0)}/24", "dev", "eth0", "src", made.address(33))
        made.edit("^# watchdog = .*", f'watchdog = "{WATCHDOG}"')
        made.edit(r"^\[compose\].*", '[compose]\ninit_scripts = "initdb.d"')
        (scripts := made.root / "initdb.d").mkdir()
        for name, content in {**SCRIPTS, "4.sql": b"SELECT FROM nowhere"}.items():
            (scripts / name).write_bytes(content)
        made.first_up = made.haop("up")
        (scripts / "4.sql").unlink()
        succeeded(made.haop("up"))
        yield made


@pytest.mark.slow
def test_init_scripts_run_once_and_a_failure_is_reported(rented):
    failed, cluster = rented.first_up, rented.cluster
    assert (failed.returncode, "script /docker-entrypoint-initdb.d/4.sql failed" in failed.stderr) == (1, True), failed
    succeeded(rented.haop("up"))
    for node in ("db1", "db2", "db3"):
        rows = support.sql(cluster, node, "SELECT * FROM ran ORDER BY script", database="shop")
        assert rows == [("gz", "shop"), ("sh", "shop"), ("sql", "shop")]
        assert support.sql(cluster, node, "SHOW work_mem") == [("7MB",)]


def test_pg_hba_admits_only_allowed_networks(rented):
    rented.readdress(10)
    assert "no pg_hba.conf entry" in rented.application().stderr
    with rented.edited(r"^allow = \[\]", f'allow = ["{rented.address(8)}/30"]'):
        succeeded(rented.haop("up"))
        wait_until(lambda: rented.application().stdout == "42\n", deadline=30, waiting_for="the application")
    with rented.edited(r"^allow = \[\]", ""):  # an earlier release's haop.toml lacks the key
        succeeded(rented.haop("up"))
        rented.readdress(20)
        wait_until(lambda: rented.application().stdout == "42\n", deadline=30, waiting_for="any address")
    succeeded(rented.haop("up"))


@pytest.mark.slow
def test_pg_hba_keeps_other_operators_and_up_admits_a_new_address(rented):
    clone = rented.root.with_name("clone")
    shutil.copytree(rented.root, clone, ignore=shutil.ignore_patterns(".env", ".haop"))

    def second(*arguments):
        return rented.haop(*arguments, machine=rented.other, root=clone)

    rented.readdress(40)
    succeeded(second("join"))
    succeeded(second("status"))
    succeeded(rented.haop("down", "--yes"))
    succeeded(rented.haop("up"))
    succeeded(second("status"))
    rented.readdress(41)
    assert "admit this machine: haop up" in " ".join(second("status").stdout.split())
    succeeded(second("up"))
    succeeded(rented.haop("status"))
    rented.readdress(40)
    assert "no pg_hba.conf entry" in rented.application().stderr


@pytest.mark.slow
def test_each_node_has_its_hosts_watchdog_and_doctor_checks_it(rented):
    checks = json.loads(rented.haop("doctor", "--json").stdout)["checks"]
    (found,) = (check["findings"] for check in checks if check["code"] == "watchdog-unusable")
    assert [each["message"] for each in found] == [f"{WATCHDOG} of db{n} is no watchdog" for n in (1, 2, 3)]
    for change, undo in (("chown 0 $0", "chown 999 $0"), ("mv $0 $0.away", "mv $0.away $0")):
        succeeded(on(rented.hosts[1], "sh", "-c", change, WATCHDOG))
        refused = rented.haop("up", "--yes")
        succeeded(on(rented.hosts[1], "sh", "-c", undo, WATCHDOG))
        assert (refused.returncode, f"h2 has no device {WATCHDOG}" in refused.stderr) == (2, True), refused


@pytest.mark.slow
def test_everything_works_behind_the_firewall_that_doctor_prints(rented):
    def reaches(port):
        return on(rented.other, sys.executable, "-c", CONNECT, rented.hosts[0].address, port).returncode == 0

    public = f'[endpoint]\nlisten = "0.0.0.0"\nallow = ["{rented.address(50)}/32"]\n'
    with rented.edited(r"\Z", f"\n[pooler]\n[monitoring]\nexporter = true\n{public}"):
        with_repository(rented.cluster, rented.root.with_name("backups"), "times = []\naccept_same_disk = true")
        rules = re.search(r"(?ms)^# Firewall of h1, h2, h3:.*^RULES$", rented.haop("doctor").stdout)[0]
        rented.readdress(51)
        assert [port for port in (22, 2379, 2380, 5432, 8008) if not reaches(port)] == []
        for host in (*rented.hosts, rented.hosts[0]):  # the rules are idempotent
            succeeded(on(None, "ssh", f"root@{host.address}", "sh -e", given=rules))
        done = rented.haop("up", "--yes")
        assert (done.returncode, "take one: haop backup" in done.stdout) == (3, True), done
        assert [port for port in (22, 2379, 2380, 5432, 5450, 8008) if reaches(port)] == [22]
        succeeded(rented.haop("backup"))
        support.await_health(rented.cluster)
        succeeded(rented.haop("switchover", "--yes"))
        pooled = succeeded(rented.haop("dsn", "--route", "pooler", "--show-password"))
        assert succeeded(on(rented.hosts[2], sys.executable, "-c", CLIENT, given=pooled)) == "42\n"
        rented.readdress(50)
        assert succeeded(rented.application("--route", "endpoint")) == "42\n"
        support.await_health(rented.cluster)
        succeeded(rented.haop("doctor"))
        query = "http://127.0.0.1:9090/api/v1/query?query=sum(pg_up)"
        wait_until(
            lambda: '"3"' in on(rented.hosts[0], sys.executable, "-c", FETCH, query).stdout,
            deadline=60,
            pause=1,
            waiting_for="Prometheus to have all nodes",
        )
    succeeded(rented.haop("up", "--yes", "--prune"))


@pytest.mark.slow
def test_moved_cluster_admits_no_other_address_and_moves_back(rented):
    rented.cluster.runtime.down(volumes=True, report=print)
    for host in rented.hosts:
        host.run("nft", "flush", "ruleset")
    with support.folder() as folder, ExitStack() as stack:
        old = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
        stack.enter_context(support.running(old))
        options = [word for host in rented.hosts for word in ("--host", host.option)]
        with Writer(old, [(host.address, 5432) for host in rented.hosts]) as writer:
            done = rented.haop("move", folder / "new", *options, "--yes", root=old.project.root)
            assert (done.returncode, "[patroni] allow" in done.stderr) == (0, True), done.stderr
            writer.await_more(10)
            rented.readdress(60)
            assert "no pg_hba.conf entry" in Rented(folder / "new", rented.hosts, rented.other).application().stderr
            succeeded(rented.haop("move", "--back", "--yes", root=old.project.root))
            writer.await_more(10)
        rows = support.sql(old, support.primary_of(old), "SELECT n FROM moved", database="shop")
        assert not {*writer.acknowledged} - {n for (n,) in rows}
