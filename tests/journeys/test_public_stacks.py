"""A public stack is protected with the defaults, passes the drill, and returns on a host without its images."""

import json
import shutil
import sys

import pytest

from tests.conftest import require_hosts
from tests.core.compose.current_engine import require_engine
from tests.journeys.losses import offsite
from tests.journeys.losses.machine import ENGINE
from tests.journeys.offsite_service import END_PAUSES, TWO_ROUNDS
from tests.journeys.public.site import Site
from tests.journeys.public.stacks import STACKS
from tests.journeys.twins import hosts

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1800)]

RECOVERY_FILE = "kept-recovery.env"
OFFSITE = "$(docker ps --quiet --filter label=com.docker.compose.service=offsite)"


@pytest.mark.parametrize("stack", STACKS, ids=lambda stack: stack.name)
def test_stack_returns_as_docker_has_shown_it(stack, folder, monkeypatch):
    require_hosts()
    require_engine()  # for its registry
    if not all(map(shutil.which, ("redis-server", "redis-cli"))):
        pytest.skip("redis-server or redis-cli is not installed")
    monkeypatch.setattr(hosts, "_COMMAND_SECONDS", 900)  # `haop protect` uploads the images at low priority.
    with hosts.prepared(2, ENGINE) as (first, second), offsite.running("sftp", folder, first.gateway) as store:
        old = Site(first, stack)
        old.install()
        old.fill_databases()
        old.exports = ""  # The owner runs haop in another shell than the one that has started the stack.
        haop(old, f"protect db --offsite {store.url} --yes", code=3 if stack.before_snapshot else 0, **store.variables)
        old.add_rows()
        if stack.before_snapshot:
            add_commands_after_a_failed_drill(old, stack)
        report = drill(old)
        before, images = old.shown(), old.image_ids()
        assert any("/upload-" in field for field in before)
        first.power_off()
        store.line.drop_connections()

        new = Site(second, stack)
        new.run(f"docker rmi {hosts.POSTGRES['musl']}")
        assert images.isdisjoint(new.run("docker images --all --quiet --no-trunc").split())
        assert new.run("docker ps --all --quiet; docker volume ls --quiet; find /srv -type f") == ""
        new.put(RECOVERY_FILE, old.kept_file)
        haop(new, f"restore machine {RECOVERY_FILE} --production --yes")
        new.run(f"rm {RECOVERY_FILE}")
        new.await_services()
        restored = differences(stack, before, new)
        new.up()
        after_up = {
            field: pair for field, pair in differences(stack, before, new).items() if not is_of_env(stack, field)
        }
        found = (report["verdict"], report["problems"], restored, after_up)
        assert found == ("passed", [], {}, {}), "\n".join(map(str, found))


def haop(site, command, code=0, **variables):
    done = site.haop(command, **variables)
    print(done.stdout, file=sys.stderr)
    assert (done.returncode, site.tracebacks) == (code, [])


def drill(site):
    """Run the offsite drill without the minute between two uploads, and return its report."""
    site.run(f"docker exec {OFFSITE} timeout 200 sh -c '{TWO_ROUNDS}'")
    # The first sandbox only waits for the drill's commit. The loop ends with the host at the latest.
    site.run(f"""
        until [ $(docker ps --quiet --filter name=-offsite-drill | wc -l) -gt 1 ]; do
            sleep 4; docker exec {OFFSITE} sh -c '{END_PAUSES}'
        done >/dev/null 2>&1 &""")
    done = site.haop("drill restore --offsite --json")
    assert done.returncode in {0, 3}, done.stdout + done.stderr
    return json.loads(done.stdout)


def add_commands_after_a_failed_drill(site, stack):
    """A server that haop cannot dump might not return, so no drill passes until the owner has given it a command."""
    report = drill(site)
    assert report["verdict"] == "missed", report
    assert all(f"database of {service}" in str(report["problems"]) for service in stack.before_snapshot), report
    path = site.run("ls */haop.toml")
    commands = "".join(f"{service} = '{command}'\n" for service, command in stack.before_snapshot.items())
    site.put(path, f"{site.run(f'cat {path}')}\n\n[backup.before_snapshot]\n{commands}")
    assert site.haop("up --yes").returncode in {0, 3}  # The last snapshot may still be the one without a dump.
    haop(site, "backup")


def is_of_env(stack, field):
    """A restore adds the shell's values to `.env`, and Compose passes them to a service with that `env_file`."""
    readers = [name for name, keys in stack.services.items() if stack.exported and ".env" in keys.get("env_file", ())]
    keys = [
        *(f"Env {name}" for name in stack.exported),
        *(f"Labels com.docker.compose.{name}" for name in ("config-hash", "replace")),
    ]
    return field in {f"container {stack.name}-{service}-1 Config {key}" for service in readers for key in keys}


def differences(stack, before, site):
    """Return both values of each field that differs."""
    after = site.shown()
    fields = before.keys() | after.keys()
    if stack.exported:  # A restore appends the shell's values to that file.
        assert site.run("cat .env").startswith(stack.files[".env"])
        fields.remove(f"file {site.folder}/.env")
    pairs = {field: (before.get(field, "absent"), after.get(field, "absent")) for field in sorted(fields)}
    return {field: (old, new) for field, (old, new) in pairs.items() if old != new}
