"""An edit of haop.toml with which a node does not start is refused or taken back. The file keeps the edit."""

import json
import signal
import subprocess
from contextlib import contextmanager

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load, toml_text
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose.stacks import docker, try_docker
from tests.failure_points import interrupt

# Only these data make a server fail without that setting, so a trial on other data cannot show it.
PREPARE = "BEGIN; CREATE TABLE public.prepared (); PREPARE TRANSACTION 'open'"
PARAMETERS = "postgres.parameters"


class Shop:
    def __init__(self, cluster, haop):
        self.root, self._haop = cluster.project.root, haop
        self.toml = self.root / "haop.toml"

    @property
    def cluster(self):
        return Cluster.of(load(self.root))

    def run(self, *words, code=0):
        done = self._haop("-C", str(self.root), *words)
        assert done.code == code, done.out + done.err
        return " ".join(f"{done.err} {done.out}".split())

    def sql(self, statement):
        return support.sql(self.cluster, support.primary_of(self.cluster), statement)

    def set(self, table, key, value):
        self.toml.write_text(text := toml_text.with_key(self.toml.read_text(), table, key, value))
        return text

    def findings(self):
        found = json.loads(self._haop("-C", str(self.root), "status", "--json").out)["findings"]
        return {each["code"]: each["message"] for each in found}

    def survive_kill_of_primary(self):
        support.await_health(self.cluster, 90)
        started = self.sql("SELECT pg_postmaster_start_time()")
        self.cluster.runtime.kill(support.primary_of(self.cluster))
        wait_until(lambda: self.cluster.engine.observe().primary, deadline=90, waiting_for="a primary")
        support.await_health(self.cluster, 90)
        assert self.sql("SELECT pg_postmaster_start_time()") != started

    @contextmanager
    def with_prepared_transaction(self):
        self.sql(PREPARE)
        try:
            yield
        finally:
            self.sql("ROLLBACK PREPARED 'open'")


@contextmanager
def started(runtime, **options):
    with support.folder() as folder:
        parameters = {"max_prepared_transactions": "5"}
        made = support.make_project(folder / "shop", runtime=runtime, parameters=parameters, **options)
        with support.running(made):
            yield made


@pytest.fixture(scope="module")
def shared(runtime):
    with started(runtime, guard=True, nodes=3 if runtime == "hosts" else 2) as cluster:
        yield cluster


@pytest.fixture
def shop(shared, haop):
    made = Shop(shared, haop)
    before = made.toml.read_text()
    yield made
    made.toml.write_text(before)
    made.run("up", "--yes")


@pytest.mark.runtimes("local", "compose", "hosts")
def test_setting_that_does_not_start_is_refused_before_any_node_has_it(shop, runtime):
    before = shop.toml.read_text()
    for name, value, reason in (
        ("shared_preload_libraries", "auto_explian", "auto_explian"),
        *([("session_preload_libraries", "auto_explian", "auto_explian")] if runtime == "local" else []),
        ("max_locks_per_transaction", "2000000000", "memory"),
        *([("ssl_ciphers", "none-such", "cipher")] if shop.cluster.runtime.tls else []),  # it needs no restart
    ):
        edited = shop.set(PARAMETERS, name, value)
        said = shop.run("up", code=2)
        assert f"edit of {PARAMETERS}.{name}: " in said
        assert reason in said.partition("would not start")[2]
        assert (shop.toml.read_text(), shop.cluster.project.config) == (edited, before)
        shop.toml.write_text(before)


@pytest.mark.runtimes("local", "hosts")
def test_restart_refuses_such_a_setting_too_and_its_correction_is_applied(shop):
    shop.set(PARAMETERS, "shared_preload_libraries", "auto_explian")
    assert "auto_explian" in shop.run("restart", "--rolling", "--yes", code=2)
    shop.set(PARAMETERS, "shared_preload_libraries", "auto_explain")
    shop.run("up", "--yes")
    assert shop.sql("SHOW shared_preload_libraries") == [("auto_explain",)]


@pytest.mark.runtimes("compose")
def test_setting_may_name_a_file_that_each_node_has_in_its_data_directory(shop):
    make = ("openssl", "genpkey", "-genparam", "-algorithm", "DH", "-pkeyopt", "group:ffdhe2048")
    lines = subprocess.run(make, capture_output=True, text=True, check=True).stdout.splitlines()
    ((data,),) = shop.sql("SHOW data_directory")
    shop.set(PARAMETERS, "ssl_dh_params_file", "dh.pem")
    for node in ("db1", "db2"):
        assert "dh.pem" in shop.run("up", "--yes", code=2)
        support.sql(shop.cluster, node, f"COPY (SELECT unnest(ARRAY{lines})) TO '{data}/dh.pem'")
    shop.run("up", "--yes")
    shop.run("restart", "--yes")
    assert shop.sql("SHOW ssl_dh_params_file") == [("dh.pem",)]


@pytest.mark.parametrize(
    ("runtime", "first"),
    [
        pytest.param("local", (), id="local-at once"),
        pytest.param("local", ("up",), id="local-applied earlier"),
        pytest.param("compose", ("down",), id="compose-stopped"),  # its containers are gone
    ],
    indirect=["runtime"],
    scope="module",
)
def test_setting_that_fails_on_the_real_data_is_taken_back(shop, runtime, first):
    with shop.with_prepared_transaction():
        edited = shop.set(PARAMETERS, "max_prepared_transactions", "0")
        if first:
            shop.run(*first)
        assert f"taken back the edit of {PARAMETERS}.max_prepared_transactions" in shop.run("up", "--yes", code=1)
        assert (shop.toml.read_text(), shop.sql("SHOW max_prepared_transactions")) == (edited, [("5",)])
        assert "not-applied" in shop.findings()
        if runtime == "local":  # containers get a kill and a further edit in the tests below
            shop.survive_kill_of_primary()
            shop.set(PARAMETERS, "max_prepared_transactions", "6")
            shop.run("up", "--yes")
            assert shop.sql("SHOW max_prepared_transactions") == [("6",)]


@pytest.mark.runtimes("compose")
def test_container_that_does_not_start_is_refused(shop, folder):
    (folder / "empty").mkdir()
    before = shop.toml.read_text()
    for key, value in (
        ("memory", "6m"),
        ("cpus", 4096),
        ("image", "debian:trixie-slim"),
        ("volumes", [f"{folder}/empty:/etc/passwd:ro"]),
        ("volumes", [f"{shop.root.parent.name}-none:/import"]),
    ):
        shop.set("compose", key, value)
        said = shop.run("up", "--yes", code=2)
        assert (f"edit of compose.{key}" if key != "image" else "has no PostgreSQL") in said
        assert shop.cluster.project.config == before
        shop.toml.write_text(before)


def interrupt_up_whose_container_keeps_ending(shop, folder, number):
    """Return the edited text of haop.toml."""
    (folder / "empty").touch()
    edited = shop.set("compose", "volumes", [f"{folder}/empty:/usr/bin/sed:ro"])  # only the node script needs it
    arguments = ("-C", shop.root, "up", "--yes")
    interrupt(arguments, "before haop.core.engines.streaming.following._exit_message", number=number)
    return edited


@pytest.mark.runtimes("compose")
def test_ctrl_c_takes_back_an_edit_with_which_a_container_keeps_ending(shop, folder):
    edited = interrupt_up_whose_container_keeps_ending(shop, folder, signal.SIGINT)
    assert not shop.cluster.project.spec.compose.volumes
    assert shop.toml.read_text() == edited


@pytest.mark.runtimes("compose")
def test_container_that_keeps_ending_is_replaced_after_a_kill_of_haop(shop, folder):
    edited = interrupt_up_whose_container_keeps_ending(shop, folder, signal.SIGKILL)
    assert shop.cluster.project.spec.compose.volumes
    assert "taken back the edit of compose.volumes" in shop.run("up", "--yes", code=1)
    assert shop.toml.read_text() == edited
    shop.survive_kill_of_primary()


@pytest.mark.runtimes("compose")
def test_deleted_source_of_a_mount_keeps_no_node_from_starting(shop, folder, monkeypatch):
    """Through Docker. In `test_lost_mounts.py` and `test_adopted_service.py`, root reads the volumes directly."""
    monkeypatch.setattr("haop.clients.docker.host_volume.HostVolume.of", lambda *_: None)
    (source := folder / "words.txt").write_text("one\n")
    shop.set("compose", "volumes", [f"{source}:/etc/words.txt:ro"])
    shop.run("up", "--yes")
    source.unlink()
    shop.run("status")
    shop.survive_kill_of_primary()
    assert f"runs without the mount {source}:/etc/words.txt" in shop.findings()["mount-left-out"]

    shop.run("guard", "pause")
    container = f"{shop.cluster.project.spec.name}-{support.primary_of(shop.cluster)}-1"
    docker("stop", container)
    try_docker("start", container)
    assert f"Docker cannot mount {source} at /etc/words.txt" in shop.run("status", code=4)
    shop.run("guard", "resume")
    shop.run("up")

    source.rmdir()  # Docker has made it
    source.write_text("two\n")
    shop.run("up", "--yes")
    assert shop.sql("SELECT pg_read_file('/etc/words.txt')") == [("two\n",)]
    assert "mount-left-out" not in shop.findings()


def test_cluster_without_a_guard_runs_again_after_a_failed_restart(runtime, haop):
    with started(runtime, guard=False) as cluster, (shop := Shop(cluster, haop)).with_prepared_transaction():
        shop.set(PARAMETERS, "max_prepared_transactions", "0")
        said = shop.run("restart", "--yes", code=1)
        assert ("taken back the edit" in said, "the database is down" in said) == (True, False)
        assert shop.sql("SHOW max_prepared_transactions") == [("5",)]
