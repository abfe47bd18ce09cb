"""Consent to the application's start, and the stop and restart of the application on a source."""

import threading
import time
from contextlib import closing, nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from haop.application import services, stopping
from haop.application.records import STOPPED_APPLICATION
from haop.clients.docker import other_project
from haop.clients.docker.other_project import Container, stop_order
from haop.core.state import declarations, directory
from haop.core.state.record import Deleted
from haop.core.state.records import pairing
from haop.core.state.records.configuration import APPLIED
from haop.core.state.records.pairing import Pairing, Stage
from haop.errors import HaopError, Refused
from haop.steps.follow import promotion_plan, unpairing
from haop.steps.follow.application import lease
from haop.steps.follow.feature import FEATURE
from haop.steps.follow.promotion_plan import PromotionKind, PromotionPlan
from haop.steps.follow.records import CONSENT_TO_START, Consent
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests.clock import FakeClock
from tests.observed import haop_toml

pytestmark = pytest.mark.quick

LINES = SimpleNamespace(service="db", project=SimpleNamespace(name="shop", folder="/my shop"))


def container(name, *needs, **fields):
    return Container(id=name, service=name, needs=frozenset(needs), **fields)


STACK = [
    container("db", restart="always"),
    container("cache", restart="on-failure:3"),
    container("web", "db", "cache", restart="always"),
    container("proxy", "web", restart="unless-stopped"),
    container("tool", restart="always", state="exited"),
]


class FakeDocker:
    def __init__(self):
        self.found, self.calls, self.broken = {each.id: each for each in STACK}, [], set()
        self.may_stop = threading.Event()
        self.may_stop.set()

    def containers(self):
        return [*self.found.values()]

    def stop(self, each):
        assert self.may_stop.wait(10)
        self._change(each, "exited")

    def start(self, each):
        self._change(each, "running")

    def set_restart(self, each, policy):
        self.found[each.id] = replace(self.found[each.id], restart=policy)

    def _change(self, each, state):
        if each.id in self.broken:
            raise HaopError("Docker refuses")
        self.calls.append(each.id)
        self.found[each.id] = replace(self.found[each.id], state=state)


@pytest.fixture
def docker(monkeypatch):
    fake = FakeDocker()
    monkeypatch.setattr(other_project, "opened", lambda _name: nullcontext(fake))
    return fake


@pytest.fixture
def project(tmp_path, monkeypatch, docker):
    for module in (services, stopping, promotion_plan):
        monkeypatch.setattr(module, "override_of", lambda _project: LINES)
    monkeypatch.setattr(lease.locks, "command_record", lambda _project: None)
    pairing.write(tmp_path, Pairing(stage=Stage.FOLLOWER, peer="first", term=4))
    return SimpleNamespace(records=tmp_path, spec=haop_toml(), whole=SimpleNamespace(spec=haop_toml()))


def eventually(probe):
    wait_until(probe, deadline=10, pause=0.01, waiting_for="the guard's thread")


def test_dependants_stop_first_and_start_last(project, docker):
    stopping.stop(project)
    stopping.stop(project)
    assert [each.restart for each in docker.containers()] == ["always", "no", "no", "unless-stopped", "no"]
    stopping.restore_containers(project, starts=True)
    assert docker.calls == ["proxy", "web", "cache", "cache", "web", "proxy"]
    assert (docker.containers(), STOPPED_APPLICATION.read(project)) == (STACK, None)


def test_restart_policies_outlast_the_state_directory_and_return_with_the_next_up(
    project, docker, tmp_path_factory, monkeypatch, caplog
):
    def policies_after_up():
        FEATURE.after_up(SimpleNamespace(project=project), NO_PROGRESS)
        return [each.restart for each in docker.containers()]

    APPLIED.path(project).mkdir()
    stopping.stop(project)
    assert policies_after_up().count("no") == 3, "the application of a follower must not start at boot"

    directory.delete(project.records, dot_haop := tmp_path_factory.mktemp("dot_haop"))
    project.records = dot_haop
    declarations.delete(dot_haop, Deleted.WITH_DATA)
    monkeypatch.setattr(unpairing, "_forget", lambda _: declarations.delete(dot_haop, Deleted.WITH_PAIRING))
    unpairing.after_deletion(project)
    assert "does not start at boot" in caplog.text
    assert policies_after_up() == [each.restart for each in STACK]
    assert (stopping.running_services(project), STOPPED_APPLICATION.exists(project)) == ([], False)


def test_containers_that_need_each_other_stop_together():
    both = [container("a", "b"), container("b", "a")]
    assert stop_order(both) == [both]


def test_only_the_policies_return_after_a_complete_hand_over(project, docker):
    stopping.stop(project)
    stopping.keep_stopped(project)
    stopping.restore_containers(project, starts=True)
    assert stopping.running_services(project) == []
    assert [each.restart for each in docker.containers()] == [each.restart for each in STACK]


def test_container_that_does_not_start_keeps_no_other_one_stopped(project, docker):
    stopping.stop(project)
    docker.broken = {"cache"}
    stopping.restore_containers(project, starts=True)
    assert (stopping.running_services(project), stopping.stopped_services(project)) == (["proxy", "web"], ["cache"])


def test_application_returns_when_the_follower_stops_asking(project, docker):
    clock = FakeClock()
    with closing(lease.Lease(project, clock)) as held:
        docker.may_stop.clear()
        assert held.begin() == {"is_stopped": False}
        docker.may_stop.set()
        eventually(lambda: held.renew()["is_stopped"])
        for _ in range(3):
            clock.time += lease.SECONDS - 1
            held.reconcile_application(Stage.SOURCE)
            held.require_unbroken()
        clock.time += lease.SECONDS
        held.reconcile_application(Stage.SOURCE)
        eventually(lambda: not STOPPED_APPLICATION.read(project))
        assert docker.containers() == STACK
        with pytest.raises(Refused, match="has started its application again"):
            held.require_unbroken()


def test_source_does_not_yield_if_another_program_has_started_a_container(project, docker):
    with closing(lease.Lease(project)) as held:
        held.begin()
        eventually(lambda: held.renew()["is_stopped"])
        docker.start(docker.found["web"])
        with pytest.raises(Refused, match="has started web"):
            held.require_unbroken()


def test_guard_stops_the_application_of_a_machine_that_returns_after_a_promotion(project, docker, monkeypatch):
    monkeypatch.setattr(lease.synced_mounts, "read_if_enabled", bool)
    with closing(lease.Lease(project)) as held:
        held.reconcile_application(Stage.DEMOTED)
        eventually(lambda: not (stopping.running_services(project) or stopping.stopped_services(project)))
    assert docker.found["web"].restart == "no"


def planned(project, way, services=None, *, start=None):
    return promotion_plan.with_application(project, PromotionPlan(way, "first", services=services), start=start)


@pytest.mark.parametrize(
    "way", [PromotionKind.PLANNED, PromotionKind.FENCING, PromotionKind.ALONE, PromotionKind.TAKE_BACK]
)
def test_application_starts_unless_a_flag_declines(project, way):
    assert planned(project, way).starts_application
    assert not planned(project, way, start=False).starts_application
    assert planned(project, way, start=True).starts_application
    assert "haop starts the application" in planned(project, way).lines[-1]


def test_consent_counts_only_for_its_own_promotion(project):
    CONSENT_TO_START.write(project, Consent(2, ("web",)))
    assert not planned(project, PromotionKind.RESUME).starts_application
    CONSENT_TO_START.write(project, Consent(4, ("web",)))
    resumed = planned(project, PromotionKind.RESUME)
    assert (resumed.starts_application, resumed.services) == (True, ("web",))


def test_source_that_cannot_list_its_services_is_not_asked_to_stop(project):
    assert planned(project, PromotionKind.PLANNED, ("web",), start=True).stops_application
    unlisted = planned(project, PromotionKind.PLANNED, start=True)
    assert (unlisted.stops_application, "stop it there yourself" in unlisted.lines[1]) == (False, True)
    assert "has not reported its images" in unlisted.lines[0]


def test_only_a_job_may_have_ended():
    found = [
        container("migrate", state="exited"),
        container("cache", health="healthy"),
        container("web", state="exited"),
        container("seed", state="exited", exit_code=2),
        container("worker", state="restarting"),
        container("slow", restarts=2, started_at=time.time() - 10),
        container("proxy", health="unhealthy"),
    ]
    assert [each.split()[0] for each in services.problems(found, ["web"])] == ["web", "seed", "worker", "slow", "proxy"]


@pytest.mark.parametrize(
    ("ran", "health", "ending"),
    [(["web"], "healthy", ""), (["job", "web", "gone"], "", " job web"), (["web"], "unhealthy", " --no-deps web")],
)
def test_printed_command_starts_what_ran(project, docker, monkeypatch, *, ran, health, ending):
    docker.found["db"] = container("db", health=health)
    monkeypatch.setattr(services.start_command, "command", lambda _lines: "docker compose up")
    monkeypatch.setattr(services.override_file, "is_written", lambda _lines: True)
    monkeypatch.setattr(services.compose_project, "service_names", lambda _project: ["db", "job", "web"])
    monkeypatch.setattr(services.compose_project, "configuration", lambda *_: {"services": {"db": {}, "web": {}}})
    assert services.ApplicationServices(project, ran).command() == f"cd '/my shop' && docker compose up{ending}"
