"""The tutorial docs/tutorial.md, run on a terminal as it is printed, and compared with the screens that it shows."""

import os
import re
from pathlib import Path

import pytest

from tests import terminal
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.cli.installed import from_each_source, install
from tests.cli.pages import ROOT, containers_of
from tests.cli.shown_screens import ANSWERS, SCREEN, missing
from tests.conftest import require_compose
from tests.steps.protect.stack import Stack

PAGE = (ROOT / "docs" / "tutorial.md").read_text()
README = (ROOT / "README.md").read_text().partition("## Undo a mistake")[2].partition("\n## ")[0]
# The reader copies this command from the previous screen.
COPIED = "haop undo"


@pytest.mark.usefixtures("default_timings")
@pytest.mark.timeout(900)
@from_each_source
def test_tutorial_undoes_a_mistake_and_survives_the_machine(source, folder):
    require_compose()
    assert not containers_of("bookshop"), "a stack with the tutorial's name is on this machine already"
    environment = install(source, folder, "compose")
    with Store(docker_bridge()).running() as store:
        key = {"OFFSITE_KEY_ID": KEY_ID, "OFFSITE_KEY": KEY, "OFFSITE_ENDPOINT": store.url}
        try:
            screens = run(folder, environment, key)
            assert not containers_of("bookshop") + containers_of("bookshop-ha")
        finally:
            remove(folder)
    counts = [screen for command, _, screen in screens if "count(*)" in command]
    assert [re.findall(r"\d+", screen)[:3] for screen in counts] == [["5001", "10", "42"]] * 2
    assert (folder / "bookshop/compose.yaml").read_text() == block("yaml")
    assert_first_screen(next(screen for command, _, screen in screens if command.startswith("haop protect db")))
    for command, shown, screen in screens:
        assert not missing(shown, screen), f"{command}\n{screen}"
        if command.startswith("haop"):
            terminal.assert_fits(screen)
    assert_readme_shows(screens)


@pytest.mark.quick
@pytest.mark.parametrize(
    ("screen", "expected"),
    [
        ("first\nlong\nline at 9:30, 25.0 MiB\nother\nlast", []),
        ("long line at 9:30, 25.0 MiB", ["last"]),
        ("last\nlong line at 9:30, 25.0 MiB", ["last"]),
        ("short line at 9:30, 25.0 MiB\nlast", ["long line at 14:02:11, 900.0 KiB"]),
    ],
)
def test_screen_must_have_the_shown_lines_in_their_order(screen, expected):
    assert missing("long line at 14:02:11, 900.0 KiB\n...\nlast\n", screen) == expected


def assert_readme_shows(screens):
    """The README has a part of the tutorial, without the offsite store."""
    shown_by_readme = SCREEN.findall(README)
    assert len(shown_by_readme) > 4
    for printed, shown in shown_by_readme:
        beginning = COPIED if printed.startswith(COPIED) else printed
        screen = next(screen for command, _, screen in screens if command.startswith(beginning))
        assert not missing(shown, screen), f"{printed}\n{screen}"


def assert_first_screen(screen):
    """haop speaks before it asks, the plan leaves room on 24 lines, and no step is printed as done twice."""
    assert screen.startswith("found PostgreSQL 18 in bookshop-db-1")
    plan, _, rest = screen[screen.index("files: back up") :].partition("[y/N]")
    assert len(plan.splitlines()) <= 20, plan
    assert "Address for alerts" in rest
    steps = re.findall(r"(?m)^✓ (.*?)  ", screen)
    assert sorted(steps) == sorted(set(steps))


def run(folder, environment, key):
    """Return each command, with the screen that the page shows and the real screen."""
    assert re.findall(r"export (\w+)=", block("sh")) == [*key]
    screens, screen = [], ""
    for printed, shown in SCREEN.findall(PAGE):
        command = printed.replace("my-backups", BUCKET)
        if command.startswith(COPIED):
            command = re.search(rf"{COPIED} \S+", screen)[0]
        if command.startswith("docker compose up"):
            (folder / "compose.yaml").write_text(block("yaml"))
        variables = key if "--offsite" in command else {}  # the restore has only the recovery file
        screen = terminal.run(command, folder, environment | variables, answers=ANSWERS)
        print(f"$ {command}\n{screen}", flush=True)
        if command.startswith("cd "):
            folder = Path(os.path.normpath(folder / command.removeprefix("cd ")))
        screens.append((command, shown.replace("my-backups", BUCKET), screen))
    return screens


def block(language):
    return re.search(rf"(?ms)^```{language}\n(.*?)^```", PAGE)[1]


def remove(folder):
    stack = Stack(folder, {})
    stack.name = "bookshop"
    stack.docker("rm", "--force", "bookshop-ha-guard-1")  # else it would create the others again
    for stack.folder in (folder / "bookshop", folder / "lost-bookshop"):
        if stack.folder.exists():
            stack.remove()
