"""The README's tour and the tutorial for a new cluster, run on a terminal as they are printed."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from difflib import SequenceMatcher
from pathlib import Path

import pytest

from haop.core.project import load
from tests import support, terminal
from tests.conftest import REQUIRED

ROOT = Path(__file__).parents[2]
ANSWERS = {"guard at boot?": "n", "Address for alerts": "", "Folder for": ""}

Screens = list[tuple[str, str]]  # each command, and what it has printed


def commands_in(text: str, language: str = "console|sh") -> list[str]:
    """The commands in the code blocks of a page."""
    blocks = re.findall(rf"(?ms)^```({language})\n(.*?)^```", text)
    lines = [(kind, line) for kind, block in blocks for line in block.splitlines()]
    return [line.removeprefix("$ ") for kind, line in lines if kind == "sh" or line.startswith("$ ")]


def tour() -> list[str]:
    section = (ROOT / "README.md").read_text().partition("## A two-minute tour")[2].partition("\n## ")[0]
    found = commands_in(section)
    assert found, "the README has no tour"
    return found


def tutorial() -> list[str]:
    """Without the block for a git repository, which writes to /srv."""
    return commands_in((ROOT / "docs" / "getting-started.md").read_text(), "console")


def without_web(commands: list[str]) -> list[str]:
    """Both pages tell a reader without Docker to leave out `--web` and `curl`."""
    return [each.removesuffix(" --web") for each in commands if not each.startswith("curl ")]


def merged(first: list[str], second: list[str]) -> list[str]:
    """The commands of both in their order, and those that they share only once: one cluster serves both."""
    steps = SequenceMatcher(a=first, b=second).get_opcodes()
    return [each for tag, a, b, c, d in steps for each in first[a:b] + ([] if tag == "equal" else second[c:d])]


@pytest.mark.usefixtures("default_timings")
@pytest.mark.usefixtures("default_ports")
@pytest.mark.runtimes("local", "compose", core="local", ci="compose")
def test_the_tour_runs_as_printed_and_leaves_nothing_running(folder: Path, runtime: str) -> None:
    """With the tutorial; on the runtime that `haop init` chooses with Docker, and on the one without."""
    environment = environment_with(Path(sys.executable).parent, runtime)
    if runtime != "local" and containers_of("shop"):
        text = "a stack named shop is on this machine already, and the README's has that name"
        (pytest.fail if "compose" in REQUIRED else pytest.skip)(text)
    with removed_afterwards(folder, environment):
        commands = merged(tour(), tutorial())
        screens = run_all(without_web(commands) if runtime == "local" else commands, folder, environment)
        assert_tour(screens, folder, runtime)
        assert_tutorial(screens, folder)


@pytest.mark.quick
@pytest.mark.parametrize(
    ("english", "spanish"),
    [("tutorial.md", "tutorial.md"), ("getting-started.md", "primeros-pasos.md"), ("adopt.md", "adoptar.md")],
)
def test_a_translated_tutorial_has_the_same_commands(english: str, spanish: str) -> None:
    expected = commands_in((ROOT / "docs" / english).read_text())
    assert len(expected) > 5
    assert commands_in((ROOT / "docs" / "es" / spanish).read_text()) == expected


def assert_tour(screens: Screens, folder: Path, runtime: str) -> None:
    assert f"runtime {runtime}: " in printed_by(screens, "haop init")[0]
    assert printed_by(screens, "haop status")[0].startswith("shop is healthy")
    (drill,) = printed_by(screens, "haop drill failover")
    for text in ("PASSED kill db1 → db2", "writes failed for", "acknowledged writes lost"):
        assert text in drill
    assert "drill failover kill db1 done" in printed_by(screens, "haop logs")[0]
    assert re.search(
        r"stopped (web, redis, endpoint-replica, endpoint, )?db2, db1", printed_by(screens, "haop down")[0]
    )
    assert load(folder / "shop").spec.runtime == runtime
    answers = printed_by(screens, "curl ")
    assert bool(answers) == (runtime == "compose")
    (shown,) = re.findall(r'(?m)^(\{"status".*)\.\.\.$', (ROOT / "README.md").read_text())
    assert all(answer.startswith(shown) for answer in answers), answers
    assert not support.processes_in(folder)
    assert runtime == "local" or not containers_of("shop")


def assert_tutorial(screens: Screens, folder: Path) -> None:
    for name in ("haop.toml", ".env", "stack", ".haop"):
        assert (folder / "shop" / name).exists()
    before, *_, after = printed_by(screens, "haop status")
    assert re.search(r"db1 \S+ primary .* db2 \S+ standby streaming", before), before
    assert re.search(r"^shop is healthy .* db1 \S+ standby streaming .* db2 \S+ primary", after), after
    on_the_standby, after_the_drill = (text for command, text in screens if "SELECT" in command)
    assert "hello (1 row)" in on_the_standby
    assert "hello (1 row)" in after_the_drill
    (dsn,) = printed_by(screens, "haop dsn")
    for node in load(folder / "shop").spec.nodes:
        assert str(node.port) in dsn
    assert "DATABASE_PASSWORD=" in (folder / "shop" / ".env").read_text()


def environment_with(programs: Path, runtime: str) -> dict[str, str]:
    """With the `haop` of that folder; for the local runtime, without Docker."""
    hidden = {"DOCKER_HOST": "unix:///nonexistent.sock"} if runtime == "local" else {}
    return {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}", **hidden}


def run_all(
    commands: list[str], folder: Path, environment: dict[str, str], answers: dict[str, str] = ANSWERS
) -> Screens:
    """Each command must exit 0 and fit 80 columns. What it has printed is returned as one line."""
    screens = []
    for command in commands:
        shown = terminal.run(command, folder, environment, answers=answers)
        if not command.startswith(("haop logs", "curl")):  # a logged statement keeps its own lines
            terminal.assert_fits(shown)
        screens.append((command, " ".join(shown.split())))
        if command.startswith("cd "):
            folder /= command.removeprefix("cd ")
    return screens


def printed_by(screens: Screens, beginning: str) -> list[str]:
    return [text for command, text in screens if command.startswith(beginning)]


@contextmanager
def removed_afterwards(folder: Path, environment: dict[str, str]) -> Iterator[None]:
    try:
        yield
    finally:
        if (folder / "shop" / "haop.toml").exists():
            terminal.run("haop -C shop down --volumes --yes", folder, environment)


def containers_of(stack: str) -> str:
    """The ids of the stack's containers, running or stopped."""
    argv = ("docker", "ps", "--all", "--quiet", "--filter", f"label=com.docker.compose.project={stack}")
    return subprocess.run(argv, capture_output=True, text=True, check=True, timeout=60).stdout
