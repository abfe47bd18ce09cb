"""When the guard of a protected container asks Docker about it, and that an adoption keeps its schedule."""

import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.backup import commands, feature
from haop.clients.docker import changes
from haop.core.cluster import trends
from haop.core.operations import init
from haop.core.project import CONFIG, load_folder, rendering, toml_text
from haop.errors import HaopError
from haop.monitoring import snapshot
from haop.steps.adoption import plan
from haop.steps.protect import conversion, guard, server
from haop.steps.protect.records import Examination
from tests.unit.samples.adoption import adoption
from tests.unit.samples.protected import CONTAINER

RUNNING = {"Id": "db-id", "State": {"Status": "running", "StartedAt": "t"}, "HostConfig": {"NetworkMode": "shop"}}


def test_docker_is_asked_after_an_event_of_the_stack_or_fifteen_seconds_or_without_events(monkeypatch):
    clock, asked = Mock(monotonic=Mock(return_value=100)), []
    monkeypatch.setattr(server, "time", clock)
    monkeypatch.setattr(server, "WithUsersContainer", lambda *_: Mock(inspect=Mock(return_value=RUNNING)))
    monkeypatch.setattr(server.client, "addresses", lambda *_: ["address"])
    watched = server.ProtectedServer(SimpleNamespace(spec=CONTAINER), Mock())
    watched.last_examination = lambda: Examination(of="db-id@t db-id@t address")

    def examine_at(*moments):
        for clock.monotonic.return_value in moments:
            watched.containers.inspect.reset_mock()
            watched.examine()
            asked.extend([clock.monotonic()] * watched.containers.inspect.called)

    def events(_until):
        yield None
        examine_at(101, 103, 105)
        yield {"another container"}
        examine_at(107, 119, 121)
        yield {"a network", "db-id"}
        examine_at(122, 124, 126)

    monkeypatch.setattr(changes, "container_changes", events)
    watched.follow_changes(threading.Event())
    examine_at(127, 128)
    assert asked == [101, 103, 119, 122, 124, 127, 128]


@pytest.mark.parametrize(("primary", "command"), [("db", ("health",)), (None, ("health", "checked"))])
def test_alert_of_a_silent_server_does_not_wait_for_the_backup_service_to_ask_it(monkeypatch, primary, command):
    service = Mock(run=Mock(side_effect=HaopError("asked")))
    monkeypatch.setattr(commands.BackupService, "all_of", lambda _: [service])
    monkeypatch.setattr(feature, "_shares_disk", lambda *_: False)
    cluster = Mock(deployment=CONTAINER.deployment, backup_answers=None)
    with pytest.raises(HaopError, match="asked"):
        list(feature._findings(cluster, Mock(primary=primary), "backup", Mock()))
    assert service.run.call_args.args == command


def test_trends_are_sampled_by_the_monitoring_each_minute_or_else_by_the_guard(monkeypatch):
    monkeypatch.setattr(trends, "sample", sample := Mock())
    monkeypatch.setattr(guard, "time", clock := Mock())
    for module in (guard, snapshot):
        monkeypatch.setattr(module, "scaled", float)
    cluster = Mock(runtime=Mock(guard.ContainerRuntime, server=None), project=Mock(**{"spec.nodes": [Mock()]}))
    watch = guard._ContainerWatch(cluster, Mock())
    watch.sampler = sampler = snapshot.Sampler(cluster, stores_trends=True)
    sampled = []
    for at, step in ((0, "refresh"), (15, "refresh"), (62, "guard"), (63, "refresh"), (122, "guard"), (182, "guard")):
        sample.reset_mock()
        sampler._refresh_started_at = clock.monotonic.return_value = at
        sampler._store_trends() if step == "refresh" else watch.sample_trends()
        sampled += [at] * sample.called
    assert sampled == [0, 63, 182]


@pytest.mark.parametrize("weeks", [None, 5])
def test_adoption_keeps_the_schedule_of_a_protected_container(folder, weeks):
    protection = init.Protection(str(folder / "backups"))
    files = init.with_protection(rendering.project_files(CONTAINER), protection)
    files[CONFIG] = toml_text.with_key(files[CONFIG], "backup", "keep_weekly", weeks)
    init.write_project(folder / "shop", files, protection)
    new = plan.project_files(plan.with_protection(adoption(), protection))
    converted = conversion.for_cluster(load_folder(folder / "shop"), new)
    assert toml_text.parse(converted[CONFIG])["backup"].get("keep_weekly") == weeks
