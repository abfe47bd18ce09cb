"""A stack that depends on much of its machine passes the drill, and comes back as Docker has shown it."""

import json
import random
import shutil
from contextlib import contextmanager
from functools import partial

import pytest

from tests.backup.files import other_databases
from tests.backup.files.application import write
from tests.backup.files.other_databases import BALANCE, LEDGER, MARIADB, REDIS, TRANSFERS, in_mariadb, in_redis
from tests.backup.store import KEY, KEY_ID, Store
from tests.backup.store_setup import export
from tests.bridge import docker_bridge
from tests.restore.drill import support
from tests.restore.machine.machines import URL, Lost, remove, restore
from tests.steps.protect.stack import DATA, plain

pytestmark = pytest.mark.timeout(1800)

APP = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True}


@contextmanager
def with_store(monkeypatch):
    with plain() as stack, Store(docker_bridge()).running() as store:
        export(monkeypatch, endpoint=store.url, key_id=KEY_ID, key=KEY)
        yield stack, store


def drill(stack, code=0):
    upload = partial(stack.docker, "restart", "--time", "1", f"{stack.project.name}-offsite-1")
    return support.drill(stack.folder, partial(stack.sql, database="haop_maintenance"), upload, code=code)


def shown(stack, services, networks):
    """Return what Docker shows of a stack, without what it assigns to each new container and network."""
    containers = json.loads(stack.docker("inspect", *(f"{stack.name}-{service}-1" for service in services)))
    for details in containers:
        del details["Config"]["Hostname"]
        details["HostConfig"].pop("Mounts", None)  # An anonymous volume is named there now.
        details["Mounts"].sort(key=lambda mount: mount["Destination"])
        details["Mounts"] = [
            {key: mount.get(key) for key in ("Source", "Destination", "RW")} for mount in details["Mounts"]
        ]
        details["Networks"] = {name: own["IPAMConfig"] for name, own in details["NetworkSettings"]["Networks"].items()}
    keys = ("Name", "Image", "Path", "Args", "Config", "HostConfig", "Mounts", "Networks")
    inspected = json.loads(stack.docker("network", "inspect", *networks))
    return (
        [{key: details[key] for key in keys} for details in containers],
        [{key: network[key] for key in ("Name", "Driver", "IPAM", "Internal", "Options")} for network in inspected],
    )


@contextmanager
def lost_and_restored(stack, store, monkeypatch, *images):
    """Lose all of a stack, with these images, and yield it after its restore into an empty folder of the same name."""
    remove(stack)
    for image in images:
        stack.docker("rmi", image)
    export(monkeypatch)
    saved = stack.folder.rename(stack.folder.with_name("saved"))
    try:
        with Lost(stack, store, saved).new_folder(suffix="") as new:
            yield new, restore(new, "--production")
    finally:
        stack.folder.mkdir(exist_ok=True)


def test_stack_returns_with_its_networks_images_variables_and_other_databases(monkeypatch):
    other_databases.build_mariadb()
    with with_store(monkeypatch) as (stack, store):
        name, subnet = stack.name, f"10.{random.randrange(200, 250)}.{random.randrange(250)}"
        lan, proxy, home = f"{name}-lan", f"{name}-proxy", stack.folder.parent / "home"
        stack.docker("network", "create", f"--subnet={subnet}.0/24", "--opt=com.docker.network.driver.mtu=1400", lan)
        stack.docker("network", "create", "--internal", proxy)
        write(home / ".config/shop/uploads/cover.png", "a cover")
        write(
            stack.folder / "Dockerfile",
            f"FROM {APP['image']}\nRUN head -c 16 /dev/urandom | od -x >/build\nVOLUME /cache",
        )
        app = {"build": ".", "command": APP["command"], "init": True, "environment": {"VAULT_KEY": "${VAULT_KEY:?}"}}
        app |= {
            "volumes": ["~/.config/shop/uploads:/uploads"],
            "networks": {"default": {}, "lan": {"ipv4_address": f"{subnet}.11"}},
        }
        services = {
            "db": {**stack.service, "volumes": [*stack.service["volumes"], "exports:/exports"]},
            "app": {**app, "depends_on": {"wiki": {"condition": "service_healthy"}}},
            "wiki": MARIADB,
            "queue": {**REDIS, "volumes": ["queue:/data"]},
        }
        volumes, networks = {"data": {}, "exports": {}, "queue": {}}, {"lan": {"external": True, "name": lan}}
        (stack.folder / "compose.yaml").write_text(
            json.dumps({"services": services, "volumes": volumes, "networks": networks})
        )
        monkeypatch.setenv("HOME", str(home))
        monkeypatch.setenv("DOCKER_BUILDKIT", "0")
        with monkeypatch.context() as shell:
            shell.setenv("VAULT_KEY", "only in that $hell")
            stack.up()
        stack.docker("exec", f"{name}-app-1", "sh", "-c", "echo thumbnail >/cache/1")
        stack.docker("exec", stack.container, "sh", "-c", "echo report >/exports/1")
        in_mariadb(f"{name}-wiki-1", LEDGER.format(engine="InnoDB"))
        stack.docker(
            "exec", "--detach", f"{name}-wiki-1", "sh", "-c", TRANSFERS.replace("\ndone", "; sleep 0.01\ndone")
        )
        in_redis(f"{name}-queue-1", "set", "job", "pending")

        plan = stack.protect("--offsite", URL, "--backup-files")
        assert "image of wiki (" in plan
        assert support.await_scheduled(stack, 1)[0]["problems"] == []
        stack.docker("stop", stack.guard)  # It would take a snapshot of these changes.
        stack.docker("network", "connect", proxy, f"{name}-app-1")
        stack.docker("update", "--restart=unless-stopped", f"{name}-queue-1")
        assert sorted(drill(stack, code=3)["problems"]) == [
            f"a lost machine would get app with another Networks.{proxy}",
            "a lost machine would get queue with another HostConfig.RestartPolicy.Name",
        ]
        stack.docker("start", stack.guard)
        stack.haop("backup")

        before, build = shown(stack, services, [lan, proxy]), stack.docker("exec", f"{name}-app-1", "cat", "/build")
        shutil.rmtree(home / ".config")
        with lost_and_restored(stack, store, monkeypatch, f"{name}-app") as (new, printed):
            assert printed.count("the database of wiki comes from its dump of") == 2  # In the plan, and in the outcome.
            assert shown(new, services, [lan, proxy]) == before
            new.docker("compose", "up", "--detach", "--force-recreate", "--no-deps", "app")
            seen = new.docker("exec", f"{name}-app-1", "sh", "-c", 'cat /build /cache/1 /uploads/*; echo " $VAULT_KEY"')
            assert seen == f"{build}\nthumbnail\na cover only in that $hell"
            assert (new.orders(), new.docker("exec", new.container, "cat", "/exports/1")) == (1000, "report")
            assert in_mariadb(f"{name}-wiki-1", BALANCE) == "0\t00FF270A"
            assert in_redis(f"{name}-queue-1", "get", "job") == "pending"
            assert "files: " in new.haop("backup")
        stack.docker("rmi", f"{name}-app")


def test_stack_whose_compose_files_are_not_on_the_disk_returns_from_the_record(monkeypatch):
    with with_store(monkeypatch) as (stack, store):
        name, elsewhere = stack.name, stack.folder.parent / "portainer/7"
        job = {**APP, "command": ["sh", "-c", "sleep 2; date >>/uploads/migrated"], "volumes": ["uploads:/uploads"]}
        app = {
            **APP,
            "command": ["sh", "-c", "wc -l </uploads/migrated >/seen; exec sleep infinity"],
            "volumes": job["volumes"],
        }
        services = {"db": stack.service, "migrate": job}
        services["app"] = {**app, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
        file = write(
            elsewhere / "docker-compose.yml", json.dumps({"services": services, "volumes": {"data": {}, "uploads": {}}})
        )
        stack.docker("compose", "--project-name", name, "--file", str(file), "up", "--detach", "--force-recreate")
        shutil.rmtree(elsewhere)
        (stack.folder / "compose.yaml").unlink()
        stack.await_server()

        options = ("--backup", str(stack.repository), "--offsite", URL, "--exclude", "image of db", "--yes")
        assert "come back as Docker shows them" in stack.haop("protect", stack.container, *options)
        assert support.await_scheduled(stack, 1)[0]["problems"] == []

        before = shown(stack, services, [f"{name}_default"])
        with lost_and_restored(stack, store, monkeypatch) as (new, _):
            assert shown(new, services, [f"{name}_default"]) == before
            assert (new.orders(), new.docker("exec", f"{name}-app-1", "cat", "/seen")) == (1000, "2")
            assert "files: " in new.haop("backup")


def test_containers_of_docker_run_return_from_the_record(monkeypatch):
    with with_store(monkeypatch) as (stack, store):
        name, network = stack.name, f"{stack.name}-net"
        stack.docker("compose", "down")
        (stack.folder / "compose.yaml").unlink()
        stack.docker("network", "create", network)
        run = ("run", "--detach", "--restart=always", f"--network={network}")
        variables = (f"--env={key}={value}" for key, value in stack.service["environment"].items())
        stack.docker(*run, f"--name={stack.container}", *variables, f"--volume={name}_data:{DATA}", "postgres:17")
        stack.docker(*run, f"--name={name}-app-1", "--init", "--volume=/uploads", APP["image"], *APP["command"])
        stack.docker("exec", f"{name}-app-1", "sh", "-c", "echo a cover >/uploads/cover.png")
        stack.await_server()

        options = (
            "--backup",
            str(stack.repository),
            "--offsite",
            URL,
            "--exclude",
            f"image of {stack.container}",
            "--yes",
        )
        stack.haop("protect", stack.container, *options)
        stack.project = next(stack.folder.glob("*/haop.toml")).parent
        stack.guard = f"{stack.project.name}-guard-1"
        assert support.await_scheduled(stack, 1)[0]["problems"] == []

        before = shown(stack, ["db", "app"], [network])
        with lost_and_restored(stack, store, monkeypatch) as (new, _):
            assert shown(new, ["db", "app"], [network]) == before
            assert (new.orders(), new.docker("exec", f"{name}-app-1", "cat", "/uploads/cover.png")) == (1000, "a cover")
            assert "files: " in new.haop("backup")
