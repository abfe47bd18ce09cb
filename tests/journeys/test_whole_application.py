"""Gitea loses its only machine, and one command brings back its files, version and database. No user is root."""

import json
from base64 import b64encode
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from haop.system.waiting import wait_until
from tests.applications.clients import PASSWORD
from tests.conftest import require_hosts
from tests.core.compose.current_engine import REGISTRY, UNPACKED, require_engine
from tests.core.hosts import lab
from tests.journeys import stores
from tests.journeys.account import BOOT, Account
from tests.journeys.forge import CLUSTER, COMPOSE_FILE, Forge, build_gitea, sql
from tests.journeys.images import images, offsite_images
from tests.journeys.offsite_service import TWO_ROUNDS
from tests.journeys.owner import Shell

pytestmark = pytest.mark.timeout(2400)

RECOVERY_FILE = f"{CLUSTER}-recovery.env"
PUBLISHED = f"{REGISTRY}/forge:stable"
DOCKERFILE = "FROM haop-test-gitea\nRUN echo {0} >/version\nENV PGAPPNAME=v{0}\n"
# After it, each upload of version 1 fails.
MIGRATION = "ALTER TABLE attachment ADD CHECK (current_setting('application_name') = 'v2') NOT VALID"


def test_protected_stack_returns_with_the_image_of_its_digest(folder):
    """The tag has moved twice since the target. `test_ladder.py` restores the latest state of a protected stack."""
    require_engine()  # for its registry
    with gitea_on(2) as (forge, (first, second)), stores.seaweedfs(folder, first.host.gateway) as store:
        for shell in (first, second):
            serve_registry(shell.host, folder)
        first.edit(COMPOSE_FILE, "haop-test-gitea", PUBLISHED)
        old_image = publish(first, 1)
        recovery = set_up(forge, "protect", store)
        early = upload(forge, "Before the deployment")
        first.haop("restore-point", "before-deployment")
        new_image = publish(first, 2)
        deploy_and_back_up(forge)
        publish(first, 3)
        lose_the_first_host(forge)

        assert {old_image, new_image}.isdisjoint(second.run("docker", "images", "-aq", "--no-trunc").split())
        restore_the_first_version(forge, second, recovery, early, "--to-name", "before-deployment")


def test_adopted_stack_returns_with_the_image_of_its_dockerfile(folder):
    with gitea_on(3) as (forge, (first, _, third)), stores.sftp(folder, first.host.gateway) as store:
        first.edit(COMPOSE_FILE, "image: haop-test-gitea", "build: image")
        first.run("mkdir", "image")
        build(first, 1)
        recovery = set_up(forge, "adopt", store)
        early = upload(forge, "Before the deployment")  # only the snapshots of version 2 have these files
        target = datetime.now(UTC).isoformat()
        build(first, 2)
        saved = deploy_and_back_up(forge)
        lose_the_first_host(forge)

        restore_the_latest_state(forge, recovery, saved)
        restore_the_first_version(forge, third, recovery, early, "--to-time", target)


@contextmanager
def gitea_on(count):
    """Yield Gitea on the first host, and each host's user. Each host has only the base of the application's image."""
    require_hosts()
    with lab.hosts(count, [build_gitea(), *images(), *offsite_images()], BOOT) as hosts:
        forge = Forge(hosts)
        shells = [*forge.shells, *(Account(host, "carla", 1002, "stacks/forge") for host in hosts[2:])]
        for shell in shells:
            shell.create()
            shell.install()
        forge.install()
        yield forge, shells


def serve_registry(host, folder):
    """Serve the folder's images on the host's loopback, where Docker needs no TLS. The server ends with the host."""
    root, settings = Shell(host, folder), folder / f"registry-{host.name}.yml"
    storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
    settings.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}))
    root.run("sh", "-c", '"$0" serve "$1" >"$1.log" 2>&1 &', UNPACKED / "usr/bin/docker-registry", settings)
    wait_until(lambda: REGISTRY in root.run("ss", "-ltn"), deadline=30, waiting_for="the registry")


def publish(shell, version):
    """Move the registry's tag to a new image, and return the image's ID."""
    shell.run("sh", "-c", 'printf %s "$1" | docker build --tag "$0" -', PUBLISHED, DOCKERFILE.format(version))
    shell.run("docker", "push", PUBLISHED)
    return shell.run("docker", "inspect", "--format={{.Id}}", PUBLISHED)


def build(shell, version):
    shell.write_files({"image/Dockerfile": DOCKERFILE.format(version)})
    shell.run("docker", "compose", "build", "app")


def upload(forge, occasion):
    """Upload files to the first host, and return the names of all uploads so far."""
    client = forge.await_application(forge.first)
    for number in range(5):
        client.write(f"{occasion} {number}")
    return {*forge.uploads}


def set_up(forge, command, store):
    """Start version 1, protect or adopt its database, and return the text of the recovery file."""
    shell, variables = forge.first, (f"{name}={value}" for name, value in store.variables.items())
    forge.start_application(shell)
    upload(forge, "Before haop")
    options = ("--offsite", store.url, "--yes")
    print(shell.run(*variables, shell.python, "-m", "haop", command, "db", *options))
    return shell.file(f"{CLUSTER}/.haop/{RECOVERY_FILE}").read_text()


def deploy_and_back_up(forge):
    """Start version 2 with its migration, and return the uploads that a snapshot has."""
    forge.start_application(forge.first)
    sql(forge.first, MIGRATION)
    saved = upload(forge, "After the deployment")
    forge.first.haop("backup")
    return saved


def lose_the_first_host(forge):
    upload(forge, "After the last snapshot")
    # `test_lost_machine.py` waits for the service's own minute.
    forge.first.run("docker", "exec", f"{CLUSTER}-offsite-1", "timeout", "300", "sh", "-c", TWO_ROUNDS)
    # The lock of a prune or a check would keep the next machine from its first snapshot for half an hour.
    forge.first.haop("guard", "stop")
    running_job = ("docker", "ps", "--quiet", f"--filter=name={CLUSTER}-file-backup$")
    wait_until(lambda: not forge.first.run(*running_job), deadline=300, pause=0.5, waiting_for="the end of a job")
    forge.first.host.power_off()


def restore_the_latest_state(forge, recovery, saved):
    assert "may be missing" in restore(forge.second, recovery)
    assert_works(forge, forge.second, version=2, listed={*forge.uploads}, opening=saved)
    forge.second.host.power_off()


def restore_the_first_version(forge, shell, recovery, early, *target):
    # A host that has restored the latest state was lost at once, so its line in the store may lack the older WAL.
    restore(shell, recovery, "--line", "original", *target)
    assert_works(forge, shell, version=1, listed=early, opening=early)


def restore(shell, recovery, *target):
    """Run the one command on an empty host, and return its output."""
    assert ([*shell.file().iterdir()], shell.run("docker", "ps", "--all", "--quiet")) == ([], "")
    shell.write_files({RECOVERY_FILE: recovery})
    done = shell.transcript("restore", "machine", RECOVERY_FILE, "--production", "--yes", *target)
    return " ".join((done.stderr + done.stdout).split())


def assert_works(forge, shell, *, version, listed, opening):
    client = forge.await_application(shell)
    assert shell.run("docker", "compose", "exec", "-T", "app", "cat", "/version") == str(version)
    with_password = forge.client(shell)
    with_password.headers = {"Authorization": f"Basic {b64encode(f'owner:{PASSWORD}'.encode()).decode()}"}
    assert with_password.request("GET", "/api/v1/user")["login"] == "owner"
    assert client.fetch("GET", "/api/v1/repos/owner/shop/raw/README.md").startswith("# shop")
    assert client.listed() == listed
    client.write(new := f"On {shell.host.name}")
    assert client.read() >= {*opening, new}
    assert "files: " in shell.haop("backup")
    shell.await_finding(None)
