"""`haop init --host` parses its hosts; no server runs."""

import tomllib
from pathlib import Path

import pytest

from haop.system.programs import run
from tests.conftest import Haop, require_compose


def test_docker_context_is_resolved_to_its_address(haop: Haop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """All operators share haop.toml, but a Docker context exists on one machine only."""
    require_compose()
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name, address in (("far", "ssh://ops@h1"), ("plain", "tcp://h1:2376")):
        kept = {"DOCKER_CONFIG": str(tmp_path)}
        run(("docker", "context", "create", name, "--docker", f"host={address}"), environment=kept)
    asked = ("init", str(tmp_path / "shop"), "--engine", "patroni", "--host")
    for name, problem in (("plain", "uses tcp://"), ("none", "no Docker context 'none'")):
        refused = haop(*asked, f"h1=context:{name},10.0.0.1")
        assert (refused.code, problem in refused.err) == (2, True), refused.err
    done = haop(*asked, "h1=context:far,10.0.0.1")
    assert done.code == 0, done.err
    document = tomllib.loads((tmp_path / "shop" / "haop.toml").read_text())
    assert document["hosts"] == [{"name": "h1", "docker": "ssh://ops@h1", "address": "10.0.0.1"}]


@pytest.mark.parametrize(("options", "expected"), [
    (("--nodes=2",), ("sync", None)),
    (("--nodes=3",), ("sync", True)),
    (("--nodes=3", "--durability=sync"), ("sync", None)),
    (("--nodes=3", "--durability=async"), ("async", None)),
    (("--nodes=2", "--durability=sync_strict"), ("sync", True)),
])  # fmt: skip
def test_commits_wait_for_a_standby_unless_that_is_declined(haop, tmp_path, options, expected):
    hosts = (f"--host=h{number}=ssh://ops@h{number},10.0.0.{number}" for number in (1, 2, 3))
    done = haop("init", str(tmp_path / "shop"), "--engine=patroni", "--postgres=18", *hosts, *options)
    assert done.code == 0, done.err
    written = tomllib.loads((tmp_path / "shop" / "haop.toml").read_text())["cluster"]
    assert (written["durability"], written.get("sync_strict")) == expected
