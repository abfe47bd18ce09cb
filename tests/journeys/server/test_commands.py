"""The commands for a whole machine, with small stacks: their options, their failures, and their ways back."""

import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import pytest

from haop.system.waiting import wait_until
from tests.journeys.server import stacks
from tests.journeys.server.server import RECOVERY_FILE, RESTORE, Server, machines
from tests.monitoring.receiver import Receiver

pytestmark = pytest.mark.timeout(1500)

PHOTOS, MEDIA, SHOP = stacks.with_files("photos"), stacks.with_files("media"), stacks.with_postgres("shop")
PROTECT = "protect --all --backup /srv/backups --yes"


def started(host, *installed):
    server = Server(host)
    server.prepare()
    for stack in installed:
        server.install(stack)
    return server


def restored(host, recovery_file):
    server = Server(host)
    server.put("machine-recovery.env", recovery_file)
    return server


def listed(server, code=0):
    document = server.succeeds("list --json", code)
    return {project["name"]: project["step"] for project in document["projects"]}, document["machine"]


def codes(document):
    return {stack["name"]: stack["exit_code"] for stack in document["stacks"]}


def first_message_about(name, receiver):
    def message():
        texts = (f"{sent['title']}\n{sent['message']}" for sent in receiver.messages)
        return next(
            (text for text in texts if f"{name} has joined" in text or f"{name} is not protected" in text), None
        )

    return wait_until(message, deadline=600, pause=2, waiting_for=f"a message about {name}")


def with_mounts(stack, *volumes, **keys):
    app = stack.services["app"]
    return replace(stack, services={**stack.services, "app": {**app, "volumes": [*app["volumes"], *volumes], **keys}})


@contextmanager
def held_up(server, job, command, **variables):
    """Run a command that has to succeed. Until the end of the block it waits for the job with this container's name."""
    server.run(f"docker run -d --name {job} --label io.haop.worker-version=1 --entrypoint sleep haproxy:3.2 10000")
    with ThreadPoolExecutor() as pool:
        running = pool.submit(server.succeeds, command, **variables)
        try:
            yield
            assert not running.done()
        finally:
            server.run(f"docker rm --force --volumes {job}")
    running.result()


def next_snapshot(server, name, after=None):
    def newer():
        status = server.attempt(f"{sys.executable} -m haop -C /srv/{name} status --json").stdout
        taken_at = json.loads(status or "{}").get("files_backed_up_at")
        return taken_at != after and taken_at

    return wait_until(newer, deadline=400, pause=10, waiting_for=f"a snapshot of {name}")


def test_small_stack_gets_snapshots_while_a_command_is_busy_with_another(folder):
    with machines(folder, 3) as ((first, second, third), store):
        server = started(first, PHOTOS, MEDIA)
        with held_up(server, "haop-media-file-backup", f"{PROTECT} --offsite {store.url}", **store.variables):
            taken_at = next_snapshot(server, "photos")
            server.run("docker exec photos-app-1 sh -c 'echo protecting >/data/a'")
            next_snapshot(server, "photos", after=taken_at)
        first.power_off()

        new = restored(second, server.kept_file)
        with held_up(new, "haop-media-file-restore", RESTORE):
            taken_at = next_snapshot(new, "photos")
            new.run("docker exec photos-app-1 sh -c 'echo restoring >/data/b'")
            next_snapshot(new, "photos", after=taken_at)
            last = restored(third, server.kept_file)
            last.succeeds("restore machine machine-recovery.env --only photos --yes")
        last.run("cd /srv/photos; docker compose up --detach")
        assert last.run("docker exec photos-app-1 cat /data/a /data/b") == "protecting\nrestoring"


def test_stack_without_postgresql_gets_a_file_and_a_deployment_back_without_a_store(folder):
    with machines(folder, 1) as ((host,), _):
        server = started(host, PHOTOS, MEDIA, stacks.LONE)
        server.run("docker exec photos-app-1 sh -c 'echo first >/data/a; echo 1 >/data/b; echo 2 >/data/c'")
        assert "photos" in server.succeeds("protect --all --dry-run")
        assert "did you mean" in server.succeeds("protect --all --skip fotos --yes", code=2)
        server.run("test ! -e /var/lib/haop/machine")
        server.succeeds("-C /srv/photos protect --backup /srv/backups --yes")
        assert listed(server)[0] == {"photos": "files"}
        server.succeeds(f"{PROTECT} --skip media")
        steps, machine = listed(server)
        assert (steps, machine["skipped"]) == ({"paste": "files", "photos": "files"}, ["media"])
        assert machine["offsite"]["answer"] == "no"

        config = server.succeeds("-C /srv/photos status --json")["config"]
        server.run(f"echo 'keep = \"6m\"' >>{config}")
        assert "6mo" in server.succeeds("-C /srv/photos up", code=2)
        server.edit(config, '"6m"', '"90d"')
        assert "not applied" in server.succeeds("-C /srv/photos status")
        assert "stay for 90 d" in server.succeeds("-C /srv/photos up")

        server.succeeds("-C /srv/photos restore-point good")
        server.run("docker exec photos-app-1 sh -c 'echo second >/data/a'")
        server.succeeds("-C /srv/photos/www restore file uploads/a --to-name good --replace --yes")
        assert server.run("docker exec photos-app-1 cat /data/a") == "first"
        assert "has only snapshots" in server.succeeds("-C /srv/photos psql", code=2)

        server.succeeds("-C /srv/photos backup")
        image = server.run("docker inspect --format '{{.Image}}' photos-app-1")
        server.run(f"""cd /srv/photos; sleep 2
            docker export photos-app-1 | docker import --change 'ENV PATH=/usr/bin:/bin' - small:2
            sed -i s/{stacks.BUSYBOX}/small:2/ compose.yaml; docker compose up --detach
            docker exec photos-app-1 sh -c 'echo converted >/data/a'""")
        server.succeeds("-C /srv/photos restore deployment --yes")
        assert server.run("docker inspect --format '{{.Image}}' photos-app-1") == image
        assert server.run("docker exec photos-app-1 cat /data/a") == "first"
        assert server.succeeds("-C /srv/photos status --json")["health"] == "healthy"

        server.succeeds("-C /srv/media protect --yes")
        assert codes(server.succeeds("up --all --json")) == {"media": 0, "paste": 0, "photos": 0}
        assert codes(server.succeeds("backup --all --json")) == {"media": 0, "paste": 0, "photos": 0}
        before = server.containers()
        server.succeeds("protect --all --undo --yes")
        assert server.containers() == before
        assert (
            server.run("docker ps --all --quiet --filter name=haop; docker volume ls --quiet --filter name=haop") == ""
        )


def test_stacks_come_and_go_and_one_recovery_file_stays_valid(folder, monkeypatch):
    monkeypatch.setenv("HAOP_TIME_SCALE", "0.01")  # An hour takes 36 seconds.
    with machines(folder, 2) as ((first, second), store), Receiver(first.gateway).running() as receiver:
        server = started(first, PHOTOS)
        server.run("docker exec photos-app-1 sh -c 'echo last >/data/a'")
        server.succeeds(f"{PROTECT} --offsite {store.url}", **store.variables, NOTIFY_URLS=receiver.url)
        server.run(
            "mkdir /srv/library; fallocate --length 6G /srv/library/film; cd /srv/photos; docker compose down -v"
        )
        server.install(with_mounts(MEDIA, "/srv/library:/library"))
        server.install(SHOP)
        for name, outcome in (("shop", "has joined"), ("media", "is not protected: it has 6")):
            assert f"{name} {outcome}" in first_message_about(name, receiver)
        steps, machine = listed(server, code=3)
        assert (steps, machine["gone"], machine["offsite"]["answer"]) == ({"shop-ha": "protected"}, ["photos"], "no")
        server.succeeds("protect --all --skip media --yes")
        assert server.run(f"cat {RECOVERY_FILE}") + "\n" == server.kept_file
        first.power_off()
        monkeypatch.setenv("HAOP_TIME_SCALE", "0.25")

        new = restored(second, server.kept_file)
        assert codes(new.succeeds(f"{RESTORE} --json")) == {"shop": 0}
        assert codes(new.succeeds(f"{RESTORE} --only photos --json")) == {"photos": 0}
        assert new.run("docker exec photos-app-1 cat /data/a") == "last"
        new.succeeds("-C /srv/photos backup")  # A new machine is degraded until its first snapshot.
        assert listed(new)[0] == {"shop-ha": "protected", "photos": "files"}


def test_restore_goes_on_after_a_rehearsal_and_a_failure_with_mounts_that_stacks_share(folder):
    photos = with_mounts(PHOTOS, "/srv/common:/common", ports=["8081:80"])
    media = with_mounts(MEDIA, "/srv/common:/common")
    inner, manager = replace(SHOP, name="stacks/shop"), with_mounts(stacks.with_files("manager"), "/srv/stacks:/stacks")
    with machines(folder, 2) as ((first, second), store):
        server = started(first, photos, media, inner, manager)
        server.run(
            "mkdir /srv/common/tv; echo film >/srv/common/tv/a; echo photo >/srv/common/b; touch /srv/stacks/own"
        )
        server.succeeds(f"{PROTECT} --offsite {store.url} --exclude media:/srv/common/tv", **store.variables)
        first.power_off()

        new, everything = restored(second, server.kept_file), dict.fromkeys(("shop", "manager", "media", "photos"), 0)
        assert codes(new.succeeds("restore machine machine-recovery.env --yes --json")) == everything
        assert [*new.containers()] == ["/shop-db-1"]
        new.run("cd /srv/media; docker compose down --volumes; rm -r /srv/media")
        new.run(f"docker run --detach --name other --publish 8081:80 {stacks.BUSYBOX} sleep 1000")
        assert codes(new.succeeds(f"{RESTORE} --json", code=1)) == {**everything, "photos": 1}
        assert "photos has not come back" in new.succeeds("list", code=3)
        new.run("docker rm --force other")
        assert codes(new.succeeds(f"{RESTORE} --json")) == everything
        assert (
            new.run("cat /srv/common/tv/a /srv/common/b /srv/stacks/own; test -x /srv/media/www/cgi-bin/ledger")
            == "film\nphoto"
        )
        assert len(new.containers()) == 5
        assert codes(new.succeeds("drill restore --offsite --all --json")) == everything
        assert listed(new)[1]["offsite"]["answer"] == "proved"


def test_move_that_fails_or_is_given_up_leaves_the_applications_running(folder):
    move = "backup --all --stop-applications --yes"
    with machines(folder, 2) as ((first, second), store):
        server = started(first, PHOTOS, SHOP)
        server.run(f"docker run --detach --rm --init --name once --volume /data {stacks.BUSYBOX} sleep 10000")
        server.succeeds(f"{PROTECT} --offsite {store.url}", **store.variables)
        assert "deletes the container once" in server.succeeds(move, code=2)
        server.succeeds("protect --all --skip once --yes")

        def policies():
            return {name: policy for name, (_, policy) in server.containers().items()}

        def cut_the_line():
            server.eventually('test -z "$(docker ps --quiet --filter name=photos-app)"')
            store.line.is_down = True
            store.line.drop_connections()

        before = policies()
        (cutter := threading.Thread(target=cut_the_line)).start()
        assert "start again" in server.succeeds(move, code=1)
        cutter.join()
        assert policies() == before

        store.line.is_down = False
        server.succeeds(move)
        assert "stopped for a move" in server.succeeds("-C /srv/photos backup", code=2)
        restored(second, server.kept_file).succeeds(RESTORE)
        second.power_off()
        assert "--accept-loss" in server.succeeds("up --all --yes", code=2)
        server.succeeds("up --all --yes --accept-loss")
        assert policies() == before


def test_machine_goes_on_with_its_store_after_an_undo_and_moves_to_another_store(folder):
    with machines(folder, 2) as ((first, second), store):
        server = started(first, PHOTOS, SHOP)
        server.succeeds(f"{PROTECT} --offsite {store.url}", **store.variables)
        kept = server.kept_file
        server.succeeds("protect --all --undo --yes")
        assert server.run("docker ps --all --format '{{.Names}}' | sort").split() == [
            "photos-app-1",
            "shop-app-1",
            "shop-db-1",
        ]
        server.succeeds(f"{PROTECT} --offsite {store.url}", **store.variables)
        assert server.kept_file == kept
        other = started(second, MEDIA)
        assert "another OFFSITE_PASSWORD" in other.succeeds(
            f"{PROTECT} --offsite {store.url}", code=2, **store.variables
        )
        other.put("machine-recovery.env", kept)
        assert "another machine's" in other.succeeds(f"{PROTECT} --offsite machine-recovery.env", code=2)
        server.succeeds(f"protect --all --offsite {store.url}-2 --yes", **store.variables)
        assert server.kept_file != kept
        store.remove({name for name in store.objects() if name.startswith("shop/")})
        assert codes(server.succeeds("drill restore --offsite --all --json")) == {"photos": 0, "shop": 0}
