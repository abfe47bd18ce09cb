"""Which images a promotion starts. Compose and Docker are real; the source is only its last report."""

import json
import secrets
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.application import images, services
from haop.clients.docker.daemon import Docker
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing, Stage
from haop.model.application_report import RunningService, ServicesReport
from haop.steps.follow import serving
from haop.steps.follow.application import reporting, running_services, service_images, stale_services, starting
from haop.steps.follow.promotion_plan import PromotionKind, PromotionPlan
from haop.system.progress import NO_PROGRESS
from tests.conftest import require_compose
from tests.core.compose.stacks import docker
from tests.journeys.owner import Shell

OWN = Pairing(stage=Stage.SOURCE, peer="first", term=1)


class Promoted:
    """This machine has version 1 of `web`. The source ran version 2, which only an archive has."""

    def __init__(self, folder):
        self.name, self.folder, self.shell = f"images-{secrets.token_hex(3)}", folder, Shell(None, folder)
        self.project = Mock(records=folder)
        pairing.write(folder, OWN)
        self.build(2)
        theirs = RunningService(name="web", image=images.first_local_image(Docker(), self.name))
        running_services.store_source(folder, ServicesReport(term=0, services=(theirs,)))
        docker("save", f"--output={folder}/2.tar", theirs.image.id)
        docker("rmi", self.name)
        self.build(1)

    def build(self, version):
        (self.folder / "Dockerfile").write_text(
            f"FROM debian:trixie-slim\nRUN echo {version} >/version; touch /{self.name}"
        )
        docker("build", f"--tag={self.name}", str(self.folder))

    def start(self, **keys):
        """Returns the version that runs, and the findings."""
        self.services = {"web": {"image": self.name, "init": True, "command": "sleep infinity", **keys}}
        (self.folder / "compose.yaml").write_text(json.dumps({"name": self.name, "services": self.services}))
        starting.Application(self.project, ()).start(None, NO_PROGRESS)
        found = stale_services.findings(self.project, OWN, Docker())
        return docker("exec", f"{self.name}-web-1", "cat", "/version").strip(), [
            each.message.rpartition(": ")[2] for each in found
        ]


@pytest.fixture
def promoted(folder, monkeypatch):
    require_compose()
    made = Promoted(folder)
    project = SimpleNamespace(name=made.name, folder=str(folder), files=[f"{folder}/compose.yaml"], env_files=[])
    for module in (service_images, stale_services, services):
        monkeypatch.setattr(module, "override_of", lambda _project: SimpleNamespace(project=project, service="db"))
    monkeypatch.setattr(service_images.without_override, "declarations", lambda _lines: made)
    monkeypatch.setattr(services.override_file, "is_written", bool)
    monkeypatch.setattr(starting.synced_mounts, "read_if_enabled", bool)
    monkeypatch.setattr(stale_services, "audit", Mock())
    yield made
    made.shell.run("docker", "compose", "down", "--timeout=0")
    docker("rmi", *docker("images", "--format={{.Repository}}:{{.Tag}}", made.name).split())


def test_a_repeat_gets_the_right_image_but_undoes_no_later_deployment(promoted):
    assert promoted.start() == ("1", ["web"])
    docker("load", f"--input={promoted.folder}/2.tar")
    assert promoted.start(build=".", pull_policy="build") == ("2", [])
    promoted.build(3)
    assert promoted.start() == ("3", [])


def test_an_emergency_builds_from_the_copied_files_and_says_so(promoted):
    (promoted.folder / "Dockerfile").write_text("FROM debian:trixie-slim\nRUN echo 2 >/version")
    assert promoted.start(build=".") == ("2", ["web (built here from the copied files)"])
    assert stale_services.acknowledge(promoted.project) == ["the image that the other machine ran for web"]
    assert promoted.start(build=".") == ("2", [])


def test_the_sources_image_does_not_get_the_tag_of_another_version(promoted):
    docker("load", f"--input={promoted.folder}/2.tar")
    docker("tag", promoted.name, f"{promoted.name}:1")
    assert promoted.start(image=f"{promoted.name}:1") == ("1", ["web"])


def test_the_source_reports_what_runs_and_for_a_job_what_would_start(promoted):
    def observed(earlier):
        found = reporting.observe(Docker(), services.override_of(None), Mock(images={"job": promoted.name}), earlier)
        newest = Docker().image_id(promoted.name)
        return found, {each.name: each.image.id == newest for each in found}

    promoted.start()
    promoted.build(3)
    running, are_newest = observed(())
    assert are_newest == {"job": True, "web": False}
    promoted.shell.run("docker", "compose", "stop")
    assert observed(running)[1] == {"job": True, "web": True}


@pytest.mark.quick
def test_no_image_delays_the_database_in_an_emergency(monkeypatch):
    for name in ("override_of", "database_service", "Cluster", "_start_poolers", "starting"):
        monkeypatch.setattr(serving, name, Mock())
    serving.Serving(Mock(), PromotionPlan(PromotionKind.FENCING, "first", starts_application=True), Mock()).prepare(
        Mock()
    )
    assert serving.starting.Application.return_value.mock_calls == []
