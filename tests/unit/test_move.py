"""The stages of a move, what its rehearsal advises, and when the moved service is missed."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import yaml

from haop.addons.endpoint import findings, rehearsal
from haop.cli.output.move import result
from haop.clients.docker import helpers
from haop.core.operations import render
from haop.core.project import intent, load, moved
from haop.core.runtimes.hosts.adopted_endpoints import HostAdoptedEndpoints
from haop.core.state.records.move import Arrival, Departure
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.service import Endpoint
from haop.steps.move import plan, request
from haop.steps.move.plan import MovePlan
from haop.steps.move.request import MoveOutcome
from haop.steps.move.stage import Stage, stage_of
from haop.system.progress import NO_PROGRESS
from tests import support
from tests.releases import golden
from tests.releases.tour import keys


def test_the_latest_record_decides_the_stage(folder):
    old, new = (support.make_project(folder / name).project for name in ("old", "new"))
    assert stage_of(old, new) is Stage.NOT_BEGUN
    moved.set_arrival(new, Arrival(str(old.root), "127.0.0.1", 5432))
    assert stage_of(old, new) is Stage.COPYING
    intent.begin(old, "move", "db1")
    assert stage_of(old, new) is Stage.STOPPING
    moved.set_departure(old, Departure(str(new.root), "db1", "0/3000028"))
    assert stage_of(old, new) is Stage.DEPARTED
    intent.clear(old)
    moved.set_arrival(new, None)
    assert (stage_of(old, new), stage_of(new, old)) == (Stage.DEPARTED, Stage.NOT_BEGUN)


@pytest.mark.parametrize(("authority", "parent"), [("ours", "after"), ("another", "before")])
def test_records_follow_a_rename_only_to_the_other_cluster_of_the_move(folder, authority, parent):
    old, new = (support.make_project(folder / "before" / name).project for name in ("old", "new"))
    for project, key in ((old, "ours"), (new, authority)):
        project.authority.mkdir(parents=True, exist_ok=True)
        (project.authority / "ca.key").write_text(key)
    moved.set_departure(old, Departure(str(new.root), "db1", "0/3000028"))
    moved.set_arrival(new, Arrival(str(old.root), "127.0.0.1", 5432))
    after = (folder / "before").rename(folder / "after")
    assert moved.departure(load(after / "old")).to == str(folder / parent / "new")
    assert moved.arrival(load(after / "new")).origin == str(folder / parent / "old")


@pytest.mark.parametrize(("runs", "readiness", "standbys", "advice"), [
    (True, 0, ["db1"], "the login fails"),
    (True, 1, ["db1"], "haop -C /new status"),
    (True, 2, [], "haop -C /new status"),
    (True, 2, ["db1"], "open the ports"),
    (False, 2, ["db1"], "remove the cause that its log names"),
])  # fmt: skip
def test_the_rehearsal_blames_ports_only_if_a_running_server_is_not_reached(
    monkeypatch, runs, readiness, standbys, advice
):
    codes = {"psql": 2, "pg_isready": readiness}
    cluster = SimpleNamespace(
        project=SimpleNamespace(root=Path("/new"), spec=SimpleNamespace(postgres=17)),
        accounts=SimpleNamespace(application=SimpleNamespace(user="shop", database="shop", password="")),
        engine=SimpleNamespace(observe=lambda: SimpleNamespace(standbys=standbys)),
    )
    docker = SimpleNamespace(
        inspect_container=lambda _: {"State": {"Running": runs}}, logs=lambda *_, **__: b"its last line"
    )

    def run_in(_containers, _container, argv, _variables):
        return SimpleNamespace(code=codes[Path(argv[0]).name], err="psql: error: no")

    monkeypatch.setattr(helpers, "run_in", run_in)
    monkeypatch.setattr(rehearsal, "_ROUTE_SECONDS", 0)
    with pytest.raises(HaopError, match="its log has: its last line") as raised:
        rehearsal._await_login(cluster, SimpleNamespace(client=docker), "trial", Endpoint("db", 5432), "disable")
    assert advice in raised.value.hint
    assert ("ports" in raised.value.hint) == ("ports" in advice)


@pytest.mark.parametrize(("containers", "sessions", "messages"), [
    ({}, {"db3": None, "db4": None}, ["db leads to the cluster on no machine"]),
    ({"h1": False}, {"db3": None, "db4": None}, ["db is stopped on h1, and runs on no other host"]),
    ({"h1": False}, {"db3": None, "db4": (1,)}, []),
    ({}, {"db3": None}, []),
], ids=["removed", "stopped", "runs elsewhere", "a node cannot be asked"])  # fmt: skip
def test_a_moved_service_is_missed_only_if_no_node_has_its_session(containers, sessions, messages):
    def connected(node):
        if node not in sessions:
            raise ConnectionFailed("no answer")
        return nullcontext(SimpleNamespace(execute=lambda _: SimpleNamespace(fetchone=lambda: sessions[node])))

    cluster = SimpleNamespace(
        project=SimpleNamespace(spec=SimpleNamespace(application=SimpleNamespace(service="db"))),
        runtime=SimpleNamespace(adopted_endpoints=SimpleNamespace(states=lambda: containers)),
        connected=connected,
    )
    status = SimpleNamespace(reachable=[SimpleNamespace(name=name) for name in ("db3", "db4")])
    assert [each.message for each in findings._adopted_service_down(cluster, status)] == messages


def test_document_has_the_public_keys():
    """The tour of tests/releases moves no cluster."""
    document = result(MoveOutcome(MovePlan(source=Path("/old"), target=Path("/new")))).document
    assert {f"move: {key}" for key in keys(document)} == golden.read("json-move")


def test_repeated_move_refuses_another_durability_than_its_folder_has(folder):
    new = support.make_project(folder / "new", runtime="hosts", durability="sync_strict")
    for durability in (None, "sync_strict"):
        request._require_agreement(new, request.TargetOptions(None, (), durability))
    with pytest.raises(Refused, match="has the durability sync_strict, not sync"):
        request._require_agreement(new, request.TargetOptions(None, (), "sync"))


def test_move_back_says_how_to_remove_the_cluster_over_hosts(folder, monkeypatch):
    old = support.make_project(folder / "old", runtime="hosts")
    new, operator = support.make_project(folder / "new", runtime="compose"), Mock()
    monkeypatch.setattr(plan, "plan_move", lambda *_: MovePlan(source=old.project.root, target=new.project.root))
    monkeypatch.setattr(request, "_locked", lambda _: nullcontext())
    monkeypatch.setattr(request.procedure, "move", Mock())
    request._move(old, new, new, Mock(), operator, reasons={})
    ((message, hint),) = (call.args for call in operator.warn.call_args_list)
    assert "etcd and the watchers" in message
    assert hint.endswith(f"haop -C {old.project.root} down --volumes")


@pytest.mark.parametrize(("second", "codes"), [
    ({"/data": True}, ["files-split"]), ({"/data": False}, []), ({"/var/run/docker.sock": True}, []), ({}, []),
])  # fmt: skip
def test_application_that_writes_the_same_mount_on_two_hosts_is_named(folder, second, codes):
    def host(mounts):
        own = {"Id": "db", "Config": {"Labels": {"com.docker.compose.project": "forge"}}}
        listed = [
            {"Id": name, "Labels": {"com.docker.compose.service": name}, "Mounts": [
                {"Type": "volume", "Destination": path, "RW": is_writable} for path, is_writable in its_mounts.items()
            ]}
            for name, its_mounts in (("db", {"/empty": True}), ("gitea", mounts))
        ]  # fmt: skip
        return Mock(containers=Mock(inspect=lambda _: own, client=Mock(containers=lambda **_: listed)))

    stacks = {"h1": host({"/data": True, "/var/run/docker.sock": True}), "h2": host(second)}
    cluster = Mock(runtime=Mock(adopted_endpoints=HostAdoptedEndpoints(Mock(root=folder), stacks)))
    found = [*findings._split_files(cluster, ["h1", "h2"])]
    assert [each.code for each in found] == codes
    assert all("runs on h1 and h2, and writes to gitea:/data on each" in each.message for each in found)


def test_nodes_and_what_a_failover_waits_for_have_a_cpu_weight_on_hosts(folder):
    cluster = support.make_project(folder / "shop", runtime="hosts", endpoint=True)
    render.write_stack(cluster, NO_PROGRESS, is_urgent=True)
    files = [yaml.safe_load(each.read_text()) for each in cluster.project.stack.rglob("*.yaml")]
    weights = {name: each.get("cpu_shares") for file in files for name, each in file.get("services", {}).items()}
    assert {"db1", "db2", "etcd-here", "watch-here"} < weights.keys()
    assert set(weights.values()) == {4096}
