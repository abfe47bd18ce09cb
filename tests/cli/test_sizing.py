"""`haop init` sizes memory and WAL for the machine."""

import shutil
import tomllib
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import sizing
from haop.core.operations.init import InitOptions, initialise, specification
from haop.core.project import Project, load
from haop.core.runtimes.hosts import ssh
from haop.diagnostics.report import configuration
from haop.errors import Refused
from haop.model.config.sections import ComposeSpec
from haop.model.config.sizing import Machine, settings_for_machine
from haop.system.programs import run

pytestmark = pytest.mark.quick
GB = 2**30


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.delenv("HAOP_SIZING")
    return initialise(tmp_path / "new" / "shop", InitOptions(runtime="local")).project


def edited(project: Project, old: str, new: str) -> Project:
    path = project.root / "haop.toml"
    path.write_text(path.read_text().replace(old, new, 1))
    return load(project.root)


@pytest.mark.parametrize(
    ("machine", "nodes", "expected"),
    [
        (Machine(GB, 2 * GB), 3, "128MB 256MB 1GB"),
        (Machine(int(7.7 * GB), 50 * GB), 2, "960MB 1600MB 6GB"),
        (Machine(24 * GB, 96 * GB), 3, "2GB 2GB 8GB"),
        (Machine(512 * GB, 8000 * GB), 2, "8GB 4GB 64GB"),
    ],
)
def test_nodes_share_the_machine(machine: Machine, nodes: int, expected: str) -> None:
    assert " ".join(settings_for_machine(machine, nodes).values()) == expected


def test_init_says_what_it_sized_and_the_servers_get_it(project: Project) -> None:
    text, settings = (project.root / "haop.toml").read_text(), Cluster.of(project).settings()
    assert "for 2 nodes that share " in text
    assert len(sized := tomllib.loads(text)["postgres"]["sizing"]) == 3
    last = dict(line.partition("#")[0].strip().split(" = ") for line in settings.splitlines() if line[:1].isalpha())
    assert {name: last[name] for name in sized} == {name: f"'{value}'" for name, value in sized.items()}
    assert not {*sized.values()} & {*configuration.secrets({"postgres": {"sizing": sized}}, "")}


def test_parameters_override_it(project: Project) -> None:
    project = edited(project, "# max_connections = 200", 'shared_buffers = "77MB"')
    lines = Cluster.of(project).settings().splitlines()
    assert [line for line in lines if line.startswith("shared_buffers")] == ["shared_buffers = '77MB'"]


@pytest.mark.parametrize(("line", "error"), [('max_wal_size = "big" #', "expected a size"), ("port = 1 #", "unknown")])
def test_bad_key_is_refused(project: Project, line: str, error: str) -> None:
    with pytest.raises(Refused, match=f"postgres.sizing.{line.split(maxsplit=1)[0]}: {error}"):
        edited(project, "max_wal_size =", line)


def test_hosts_are_asked_for_memory_and_disk_and_a_silent_one_gives_no_sizing(project: Project, monkeypatch) -> None:
    hosts = tuple(f"h{n}=unix:///nonexistent/h{n}.sock,10.0.0.{n}" for n in (1, 2, 3))
    spec = specification(project.root, InitOptions(engine="patroni", postgres=17, hosts=hosts, nodes=4), "hosts")
    assert sizing.measure(spec, project.root) is None

    def connect(address):
        host = Path(address).stem
        info = {"MemTotal": {"h1": 12, "h2": 8, "h3": 16}[host] * GB, "DockerRootDir": host}
        return SimpleNamespace(info=lambda: info, close=lambda: None)

    disks = {"h1": 100 * GB, "h2": 80 * GB, "h3": 32 * GB}
    monkeypatch.setattr("haop.clients.docker.engine.connect", connect)
    monkeypatch.setattr(sizing, "_free_disk", lambda root: disks.get(root.name))
    sized = {"shared_buffers": "1536MB", "max_wal_size": "2GB", "max_slot_wal_keep_size": "8GB"}
    assert settings_for_machine(sizing.measure(spec, project.root), 4) == sized, (
        "h1 has two nodes, h3 the smallest disk"
    )
    del disks["h2"]
    assert settings_for_machine(sizing.measure(spec, project.root), 4) == {"shared_buffers": "1536MB"}


def test_disk_of_a_host_is_asked_for_over_ssh(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def locally(argv, **options):
        return run(("sh", "-c", argv[-1]), **options)

    monkeypatch.setattr(ssh, "run", locally)
    hosts = tuple(f"h{n}=ssh://ops@h{n},10.0.0.{n}" for n in (1, 2, 3))
    host = specification(
        folder, InitOptions(name="shop", engine="patroni", postgres=17, hosts=hosts), "hosts"
    ).hosts.host("h1")
    (root := folder / "docker's root").mkdir()
    assert ssh.free_disk(host, str(root)) == pytest.approx(shutil.disk_usage(root).free, abs=GB)
    assert ssh.free_disk(host, str(folder / "missing")) is None


@pytest.mark.parametrize(
    ("memory", "parameters", "table"),
    [
        (None, {}, None),
        (None, {"shared_buffers": "30000GB"}, "parameters"),
        ("4g", {}, None),
        ("2g", {}, "sizing"),
        ("2g", {"shared_buffers": "512MB"}, None),
        ("2048m", {"shared_buffers": "200000"}, "parameters"),
    ],
)
def test_warning_if_memory_is_too_small(
    project: Project, memory: str | None, parameters: dict[str, str], table: str | None
) -> None:
    compose = ComposeSpec(memory=memory)
    found = sizing.findings(
        replace(project.spec, sizing={"shared_buffers": "2GB"}, parameters=parameters, compose=compose)
    )
    assert [(each.code, f"[postgres.{table}]" in str(each.hint)) for each in found] == [("memory-short", True)] * bool(
        table
    )
