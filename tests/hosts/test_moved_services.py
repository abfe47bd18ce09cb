"""Backups, the offsite copy, alerts and the pooler go on after `haop move`, and after `--back`."""

import json
import re
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.backup import commands
from haop.backup.choice import Target
from haop.cluster import Cluster
from haop.errors import Refused
from haop.model.service import State
from haop.move import hand_over, services
from haop.operations import render
from haop.project import config_file, load
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import await_archived, cleaned_up, restored_rows, rows, take_backup, with_repository, write
from tests.compose import stacks
from tests.conftest import require_compose
from tests.django.serving import Browser
from tests.hosts.site import machines
from tests.hosts.support import move_target
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import docker_bridge_address, with_notify_urls
from tests.pooler.support import answers, connect, pooler_dsn, pooler_table
from tests.releases.versions import append

pytestmark = pytest.mark.timeout(1200)


@contextmanager
def protected(folder, tables, receiver=None):
    """A Compose cluster with a backup of ten rows."""
    made = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES, guard=True)
    append(made.project.root / ".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=secret")
    root = with_repository(made, folder / "backups", f"times = []\naccept_same_disk = true\n{tables}").project.root
    with support.running(with_notify_urls(made, receiver.url) if receiver else Cluster.of(load(root))) as old:
        write(old, 1, 10)
        take_backup(old)
        yield old


def await_upload(cluster):
    since = time.time()

    def is_uploaded():
        at = commands.health(cluster).offsite_synced_at
        newest = max(each.id for each in commands.contents(cluster).backups)
        stored = {each.id for line in commands.offsite_contents(cluster) for each in line.repository.backups}
        return at and at.timestamp() > since and newest in stored

    wait_until(is_uploaded, deadline=240, pause=5, waiting_for="the offsite copy")


@pytest.mark.parametrize("lost", [False, True], ids=["back", "accept-loss"])
def test_services_follow_the_move_and_the_way_back(haop, folder, lost):
    require_compose()
    address = docker_bridge_address()
    with Store(address).running() as store, Receiver(address).running() as receiver:
        offsite = f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"\n'
        tables = f"{offsite}[notify]\n{pooler_table('compose')}"
        with protected(folder, tables, receiver) as old, move_target(old, folder / "new") as new:
            await_upload(old)
            kept = {*range(1, 11)}
            for arguments, left, active, last in ((["new"], old, new, 20), (["--back"], new, old, 30)):
                if lost and active is old:
                    for name in (support.standby_of(new), support.primary_of(new)):
                        new.runtime.kill(name)
                    arguments.append("--accept-loss")
                    kept -= {*range(11, 21)}
                done = haop("-C", "old", "move", *arguments, "--yes")
                assert (done.code, "is not copied" in done.err) == (0, False), done.err + done.out
                assert {left.runtime.state(name).state for name in left.project.spec.sidecars} == {State.STOPPED}
                take_backup(active)
                write(active, last - 9, last)
                kept |= {*range(last - 9, last + 1)}
                await_archived(active)
                assert restored_rows(active, Target()) == kept
                assert answers(pooler_dsn(active))
                tested = haop("-C", str(active.project.root), "notify", "test")
                assert (tested.code, tested.err) == (0, "")
                await_upload(active)
                status = haop("-C", str(active.project.root), "status", "--json")
                assert status.code == 0, json.loads(status.out)["findings"]
            done = haop("-C", "old", "copy", "../copy", "--offsite", f"--first-port={support.free_ports(2)}")
            assert (done.code, "[offsite]: not carried over" in done.err) == (0, True), done.err
            with cleaned_up(folder / "copy") as copy:
                assert rows(copy) == kept
            assert not [title for title in receiver.titles() if title.endswith("is the primary now")]


def test_containers_of_the_stack_keep_their_addresses(haop, folder):
    """haop's demo knows the nodes and the pooler by name, and verifies their certificates."""
    require_compose()
    made = support.make_project(
        folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES, guard=True, redis=True, endpoint=True
    )
    browser, name = Browser(f"http://127.0.0.1:{(port := support.free_ports(1))}"), made.project.spec.name
    made = stacks.append_toml(made, f"\n[web]\nport = {port}\nlistens_on = 8000\n{pooler_table('compose')}")

    def serves(cluster):
        def is_standby(host):
            target = f"host={host} user=shop dbname=shop password={made.secrets.database_password}"
            image, query = f"postgres:{support.PATRONI_POSTGRES}", "SELECT pg_is_in_recovery()"
            psql = ("--network", name, "--entrypoint=psql", image, "-XAtc", query, target)
            return stacks.docker("run", "--rm", *psql).strip()

        wait_until(lambda: [*map(is_standby, ("db", "db-replica"))] == ["f", "t"], deadline=30, waiting_for="db")
        assert haop("-C", str(cluster.project.root), "status").code == 0

    def beats(cluster):
        server = (
            cluster.project.spec.name if cluster.project.spec.hosts else support.primary_of(cluster)
        )  # its cluster_name

        def has_written():
            answer = browser.post("/api/beat/")
            return answer.status == 200 and answer.json["node"] == server

        wait_until(has_written, deadline=90, pause=0.5, waiting_for="a write of the application")
        health = browser.get("/api/health/").json
        assert (health["redis"], browser.get("/report/").status) == ("connected", 200)

    with support.running(made) as old, move_target(old, folder / "new") as new:
        wait_until(lambda: browser.get("/").status == 200, deadline=120, waiting_for="the application")
        for arguments, active in ((["new"], new), (["--back"], old), (["new"], new)):
            done = haop("-C", "old", "move", *arguments, "--yes")
            assert done.code == 0, done.err + done.out
            if active is old:
                assert haop("-C", "new", "down", "--volumes", "--yes").code == 0
            serves(active)
            beats(active)
        assert haop("-C", "old", "down", "--volumes", "--yes").code == 0
        serves(new)
        again = haop("-C", "old", "up")
        assert (again.code, "leads to the cluster in" in again.err) == (2, True), again.err

        stacks.docker("stop", f"{new.project.spec.name}-endpoint-db-1")
        assert "db is stopped on" in haop("-C", "new", "status").out
        assert haop("-C", "new", "up").code == 0
        serves(new)
        stacks.docker("rm", "--force", f"{new.project.spec.name}-endpoint-db-1")
        assert haop("-C", "new", "up").code == 0
        serves(new)

        config = new.project.root / "haop.toml"
        config.write_text(re.sub(r"(?m)^(network|aliases) = .*", "", config.read_text()))
        assert haop("-C", "new", "up", "--yes").code == 0
        assert not stacks.leftovers(f"{new.project.spec.name}-endpoint")

        support.sql(new, support.primary_of(new), "ALTER ROLE haop_pooler NOLOGIN")
        new.runtime.stop("pooler-h1")
        new.runtime.start(new.sidecar("pooler-h1"))
        assert "pooler-refused" in haop("-C", "new", "status", "--json").out
    stacks.try_docker("network", "rm", name)


def test_edits_after_a_declined_move_take_effect_before_writes_stop(haop, folder):
    def decline():
        raise Refused("no")

    require_compose()
    with protected(folder, support.endpoint_table("compose")) as old, move_target(old, folder / "new") as target:
        services.prepare(target, support.Quiet())
        with pytest.raises(Refused, match=r"^no$"):
            hand_over.move(old, target, support.Quiet(), decline)
        config, port = target.project.root / "haop.toml", target.project.spec.nodes[0].port
        text = config.read_text().replace(f"port = {port}\n", f"port = {support.free_ports(1, 11000, 250)}\n")
        for name, code in (("shared_bufers", 2), ("shared_buffers", 0)):
            config.write_text(config_file.with_key(text, "postgres.parameters", name, "64MB"))
            done = haop("-C", "old", "move", "new", "--yes")
            assert (done.code, "restart db" in done.err) == (code, False), done.err + done.out
            assert ("shared_bufers" in done.err) == (name == "shared_bufers"), done.err
        address = haop("-C", "new", "dsn", "--route", "endpoint", "--show-password").out.strip()
        with connect(address) as link:
            assert link.execute("SHOW shared_buffers").fetchone() == ("64MB",)
        assert haop("-C", "old", "move", "--back", "--yes").code == 0
        with connect(address) as link:
            assert link.execute("SHOW shared_buffers").fetchone() == ("128MB",)


@pytest.mark.slow
def test_edited_project_whose_repository_cannot_be_created_is_refused_unchanged(haop, folder):
    require_compose()
    with protected(folder, "") as old, move_target(old, folder / "new") as new:
        Path(new.project.spec.sidecars["backup"].repository).touch()
        config = new.project.root / "haop.toml"
        config.write_text(text := re.sub(r'(?m)^(repository = "[^"]*)', r"\1/below-a-file", config.read_text()))
        render.refresh(new)
        done = haop("-C", "old", "move", "new", "--yes")
        assert (done.code, "[backup] cannot run" in done.err, config.read_text()) == (2, True, text), done.err
        write(old, 11, 11)


@pytest.mark.slow
def test_service_whose_image_the_hosts_cannot_get_is_named_and_the_move_succeeds(haop, folder):
    """Only this machine has the image: no registry listens on that port of the hosts."""
    with machines(3) as hosts, Store(docker_bridge_address()).running() as store:
        image = "127.0.0.1:9/rclone:1"
        run(("docker", "tag", "rclone/rclone:1", image))
        offsite = f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"\nimage = "{image}"\n'
        with protected(folder, offsite):
            options = [word for host in hosts for word in ("--host", host.option)]
            done = haop("-C", "old", "move", "new", *options, "--yes")
            print(done.err, done.out)
            assert done.code == 0
            assert done.err.index("[offsite]: not carried over") < done.err.index("stop and fence")
            new = Cluster.of(load(folder / "new"))
            assert [*new.project.spec.sidecars] == ["backup"]
            assert "has no offsite copy" in done.err
            # The hosts see this machine's files, so the repository's path is taken there.
            assert new.project.spec.sidecars["backup"].repository.startswith(f"{folder}/backups-")
            take_backup(new)
            assert restored_rows(new, Target()) == {*range(1, 11)}
            done = haop("-C", "old", "copy", "../earlier", f"--first-port={support.free_ports(2)}")
            assert done.code == 0, done.err
            with cleaned_up(folder / "earlier") as copy:
                assert rows(copy) == {*range(1, 11)}
