"""A cluster whose home is removed: at a boot, while it runs, and beside a second machine."""

import shutil

import pytest

from haop.core.project import guard_hold
from haop.core.state.records import pairing
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.guard.conftest import await_healthy, await_primary
from tests.steps.follow.pair import Machine, pair_in

pytestmark = [pytest.mark.runtimes("compose"), pytest.mark.timeout(600)]


def await_refill(project, number):
    wait_until(
        lambda: [event.action for event in project.events()].count("refill") == number,
        deadline=90,
        pause=0.2,
        waiting_for="the refill",
    )


def boot_without_home(machine):
    home = machine.cluster.project.state_directory
    machine.power_off()
    shutil.rmtree(home)
    machine.boot()


def test_the_home_comes_back_with_its_records_until_it_is_deleted_on_purpose(folder, runtime):
    with support.running(support.make_project(folder / "shop", runtime=runtime, guard=True, service=True)) as shop:
        project, machine = shop.project, Machine(shop.project.root)
        machine.haop("guard", "pause")
        boot_without_home(machine)
        await_refill(project, 1)
        assert guard_hold.current_pause(project)

        machine.haop("guard", "resume")
        await_healthy(shop)
        shutil.rmtree(project.state_directory, ignore_errors=True)  # the guard writes meanwhile
        await_refill(project, 2)
        await_healthy(shop)
        stacks.docker("kill", machine.container("db1"))
        assert await_primary(shop, but="db1") == "db2"
        await_healthy(shop)

        machine.haop("guard", "stop")
        shutil.rmtree(project.state_directory)
        assert "haop up" in machine.await_finding("home-missing")["hint"]
        machine.haop("up")
        assert "guard failover" in {event.action for event in project.events()}
        assert not list(project.dot_haop.glob("stale-*"))

        machine.haop("down", "--volumes", "--yes")
        machine.haop("events")
        assert not project.state_directory.exists()


def test_two_machines_keep_their_roles_over_boots_without_homes(folder, runtime):
    with pair_in(folder) as pair:
        first, second = pair.first, pair.second
        pair.follow()
        second.haop("promote", "--yes")
        projects = [first.cluster.project, second.cluster.project]
        for machine in (second, first):
            boot_without_home(machine)
        for project in projects:
            await_refill(project, 1)
        wait_until(lambda: second.takes_writes, deadline=90, pause=0.5, waiting_for="the source")
        second.write("booted")
        first.await_notes({"first", "booted"})
        assert [pairing.stage_of(each.records) for each in projects] == ["follower", "source"]
        assert not first.takes_writes
