"""Runs the commands of a page of the manual, and compares their screens."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from haop.core.project import load
from tests import support, terminal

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


def without_web(commands: list[str]) -> list[str]:
    """The README and the first steps tell a reader without Docker to leave out `--web` and `curl`."""
    return [each.removesuffix(" --web") for each in commands if not each.startswith("curl ")]


def assert_tour(screens: Screens, folder: Path, runtime: str) -> None:
    assert f"runtime {runtime}: " in printed_by(screens, "haop init")[0]
    assert printed_by(screens, "haop status")[0].startswith("shop is healthy")
    (drill,) = printed_by(screens, "haop drill failover")
    for text in ("PASSED kill db1 → db2", "writes failed for", "acknowledged writes lost"):
        assert text in drill
    assert "drill failover kill db1 done" in printed_by(screens, "haop logs")[0]
    assert re.search(
        r"stopped (web, redis, endpoint-replica, endpoint, )?backup, db2, db1", printed_by(screens, "haop down")[0]
    )
    assert load(folder / "shop").spec.runtime == runtime
    answers = printed_by(screens, "curl ")
    assert bool(answers) == (runtime == "compose")
    (shown,) = re.findall(r'(?m)^(\{"status".*)\.\.\.$', (ROOT / "README.md").read_text())
    assert all(answer.startswith(shown) for answer in answers), answers
    assert not support.processes_in(folder)
    assert runtime == "local" or not containers_of("shop")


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
        if command.startswith("haop init "):
            support.allow_slow_drills(folder / command.split()[2])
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
