"""The README's tour and the tutorial for a new cluster, run on a terminal as they are printed."""

import re
import sys
from difflib import SequenceMatcher
from pathlib import Path

import pytest

from haop.core.project import load
from tests.cli.pages import (
    ROOT,
    Screens,
    assert_tour,
    commands_in,
    containers_of,
    environment_with,
    printed_by,
    removed_afterwards,
    run_all,
    tour,
    without_web,
)
from tests.conftest import REQUIRED


def tutorial() -> list[str]:
    """Without the block for a git repository, which writes to /srv."""
    return commands_in((ROOT / "docs" / "getting-started.md").read_text(), "console")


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


@pytest.mark.quick
def test_the_spanish_start_page_has_the_tour() -> None:
    assert commands_in((ROOT / "docs" / "es" / "inicio.md").read_text(), "console") == tour()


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
