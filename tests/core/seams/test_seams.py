"""A new engine or sidecar needs only an entry in its registry, and no other change to haop."""

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.core.cluster import ENGINES
from haop.core.project import load
from haop.features import FEATURES
from tests import support
from tests.core.seams.echo.feature import CALLS
from tests.core.seams.single import Single


@pytest.fixture
def registered() -> Iterator[None]:
    ENGINES["single"] = Single
    FEATURES.append("tests.core.seams.echo")
    CALLS.clear()
    yield
    FEATURES.remove("tests.core.seams.echo")
    del ENGINES["single"]


@pytest.mark.usefixtures("registered")
def test_custom_engine_and_sidecar_run_as_processes(folder: Path, runtime: str) -> None:
    root = folder / "shop"

    def haop(*arguments: str, code: int = 0) -> str:
        done = CliRunner().invoke(app, ["-C", str(root if root.exists() else folder), *arguments])
        assert done.exit_code == code, done.output
        return done.stdout

    haop("init", str(root), "--runtime", runtime, "--no-backup", "--first-port", str(support.free_ports(3)))
    config = root / "haop.toml"
    text = config.read_text().replace('engine = "streaming"', 'engine = "single"')
    text = re.sub(r"(\[guard\][^\n]*\nenabled = )true", r"\1false", text)
    config.write_text(f"{text}\n[echo]\nport = {support.free_ports(1)}\n")
    try:
        haop("up", "--yes", code=3)  # one server is not the two that haop.toml asks for
        status = json.loads(haop("status", "--json", code=3))
        assert status["primary"] == load(root).spec.nodes[0].name
        assert "echo" in [each["name"] for each in status["addons"] if each["service"] == "running"]
        assert "echo" in [finding["code"] for finding in status["findings"]]
        assert "ready to accept connections" in haop("logs")
    finally:
        begun = time.monotonic()
        haop("down", "--volumes", "--yes")
        assert time.monotonic() - begun < 60, "a sidecar that ignores SIGTERM is killed after 10 s"
    assert CALLS == ["before_up", "after_up", "stop"]
