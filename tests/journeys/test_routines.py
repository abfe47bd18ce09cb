"""The owner's routines on two copies of a Miniflux stack, one plain and one adopted: the application sees the same."""

import os
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from haop.system.waiting import wait_until
from tests import support
from tests.applications import installation
from tests.applications.clients import FAILURES, Miniflux
from tests.compose.stacks import docker
from tests.conftest import require_compose
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.journeys.alpine import on_alpine
from tests.journeys.journey import COMPOSE_FILE
from tests.journeys.machine import Machine

IN_DB = "docker compose exec -T db"


class Owner:
    """One copy of the stack, with its data in a folder, and the routines from the manuals of such applications."""

    def __init__(self, home):
        self.home, self.client, self.password = home, Miniflux(), "of-the-database"
        self.machine = Machine(shutil.copytree(installation.HERE / "miniflux/stack", home / self._name(0)))
        self.renames, self.stops = 0, []
        self.machine.replace(COMPOSE_FILE, "127.0.0.1::8080", f"127.0.0.1:{support.free_ports(1)}:8080")
        self.machine.replace(COMPOSE_FILE, "- miniflux-db:", "- ./pg:")
        for service in ("app", "db"):
            self.machine.replace(COMPOSE_FILE, f"\n  {service}:\n", f"\n  {service}:\n    restart: unless-stopped\n")

    def _name(self, number):
        return f"{self.home.name}{number}-{os.getpid()}"

    @property
    def cluster(self):
        return next(iter(installation.clusters(self.machine.folder)), None)

    def up(self):
        """Start the stack; if haop has stopped that with a message, run the command that the message names."""
        self.machine.run("docker compose up --detach db")

        def outcome():
            if not self.machine.attempt(f"{IN_DB} pg_isready -U miniflux -h 127.0.0.1 -t 2").returncode:
                return "ready"
            log = self.machine.run("docker compose logs db")
            return next((command for command in ("haop adopt --use-files", "run haop up") if command in log), None)

        if (command := wait_until(outcome, deadline=90, pause=0.3, waiting_for="the database")) != "ready":
            self.stops.append(command)
            self.machine.run(f"{command.removeprefix('run ')} --yes")
        installation.up(self.machine.folder, self.client)

    def sees(self):
        def read():
            try:
                return self.client.read()
            except FAILURES:
                return None

        return wait_until(read, deadline=90, pause=0.3, waiting_for="the application")

    def dump_and_reload(self):
        self.machine.run(f"{IN_DB} pg_dump -U miniflux -f /tmp/dump.sql miniflux")
        self.client.write("After the dump")
        self.machine.run("docker compose stop app")
        for command in ("dropdb", "createdb", "psql -v ON_ERROR_STOP=1 -f /tmp/dump.sql"):
            self.machine.run(f"{IN_DB} {command} -U miniflux miniflux")
        self.up()

    def cold_copy_and_its_restore(self):
        self.machine.run("docker compose down")
        subprocess.run(("tar", "-cf", self.home / "copy.tar", "pg"), cwd=self.machine.folder, check=True)
        self.up()
        self.client.write("After the copy")
        self.machine.run("docker compose down")
        shutil.rmtree(self.machine.folder / "pg")
        subprocess.run(("tar", "-xf", self.home / "copy.tar"), cwd=self.machine.folder, check=True)
        self.up()

    def new_password(self):
        old, self.password = self.password, f"{self.password}-2"
        self.machine.run(f"""{IN_DB} psql -U miniflux -c "ALTER ROLE miniflux PASSWORD '{self.password}'" """)
        self.machine.replace(COMPOSE_FILE, old, self.password)
        self.up()

    def new_upstream_file(self):
        self.machine.replace(
            COMPOSE_FILE, "- POSTGRES_DB=miniflux\n", f"- POSTGRES_DB=miniflux\n      - NEW{self.renames}=1\n"
        )
        self.up()

    def rename(self):
        self.machine.run("docker compose down")
        self.renames += 1
        self.machine = Machine(self.machine.folder.rename(self.home / self._name(self.renames)))
        self.up()

    def reboot(self):
        Machine(self.home).reboot()


@contextmanager
def owner(home, edit):
    home.mkdir()
    found = Owner(home)
    edit(found.machine)
    try:
        installation.initialise_database(found.machine.folder)
        found.up()
        found.client.log_in()
        yield found
    except BaseException:
        print(found.machine.attempt("docker compose logs --tail 40").stdout)
        if found.cluster:
            support.print_logs(found.cluster)
        raise
    finally:
        installation.remove(found.machine.folder)
        for volume in docker("volume", "ls", "--quiet", "--filter", f"name=^{home.name}[0-9]-{os.getpid()}_").split():
            docker("volume", "rm", volume)


@pytest.mark.timeout(1500)
@pytest.mark.parametrize(("edit", "primary"), [(lambda _: None, "db1"), (on_alpine, "db2")], ids=["debian", "alpine"])
def test_owners_routines_give_the_same_data_as_a_plain_container(folder, edit, primary):
    """The owner's folder has the data of db1: once those of the primary, and once those of a standby."""
    require_compose()
    docker("build", "--force-rm", "--tag", "haop-test-miniflux", str(installation.HERE / "miniflux"))
    routines = (
        Owner.dump_and_reload,
        Owner.cold_copy_and_its_restore,
        Owner.new_password,
        Owner.new_upstream_file,
        Owner.rename,
        Owner.reboot,
    )
    with owner(folder / "plain", edit) as plain, owner(folder / "adopted", edit) as adopted:
        adopted.machine.run(f"haop adopt db --yes --stop-with-stack --first-port {support.free_ports(3)}")
        for routine in routines:
            await_healthy(cluster := adopted.cluster)
            await_watching(cluster)
            if (other := support.primary_of(cluster)) != primary:
                cluster.runtime.kill(other)
                await_primary(cluster, but=other)
                await_healthy(cluster)
            for each in (plain, adopted):
                each.sees()
                each.client.write(text := f"Before {routine.__name__} on {primary}")
                routine(each)
            assert text in adopted.sees()
            assert adopted.sees() == plain.sees(), routine.__name__
            await_healthy(adopted.cluster)
            adopted.machine.run("haop status")
        assert (plain.stops, adopted.stops) == ([], ["haop adopt --use-files", "run haop up"])
