"""A stack that builds nothing has plain files. git takes only the settings, and `haop join` gives the rest."""

import re
import shutil
from pathlib import Path

import pytest

from tests.steps.protect.stack import HAOP, plain, protected
from tests.steps.secrets.built import notes

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def neighbour():
    with protected() as made:
        yield made


@pytest.fixture(scope="module")
def stack(neighbour):
    """One of two protected stacks: with only one, `haop join` would not have to choose."""
    with plain() as made:
        made.run("git", "init")
        commit(made, "installed")
        made.protect()
        yield made


def commit(stack, tag):
    stack.run("git", "add", "--all")
    stack.run("git", "-c", "user.name=Owner", "-c", "user.email=owner@example.invalid", "commit", "--message", tag)
    stack.run("git", "tag", tag)


def assert_join_leads_out(stack, folder):
    again = [["protect", "db", "--backup", str(stack.repository), "--yes"]] if folder == stack.folder else []
    for command in (["status"], ["doctor"], ["up"], *again):
        done = stack.run(*HAOP, "-C", str(folder), *command, code=None)
        said = " ".join((done.stderr + done.stdout).split())
        assert re.findall(r"haop \w+", re.split("hint:|fix:|next:", said, maxsplit=1)[-1])[:1] == ["haop join"], said
    stack.haop("-C", str(folder), "join")
    assert (folder / stack.project.name / ".env").is_file()
    stack.haop("-C", str(folder), "up")


def test_later_edit_is_reported_and_a_stack_without_such_a_mount_has_plain_files(neighbour):
    assert (any(map(Path.is_symlink, neighbour.project.iterdir())), notes(neighbour, "status")) == (False, [])

    neighbour.edit(volumes=[*neighbour.service["volumes"], "..:/above:ro"])

    assert "a mount of db" in notes(neighbour, "status")[0]["message"]


def test_each_checkout_gets_the_files_back_with_haop_join(stack):
    stack.run("git", "clean", "-fdx")
    assert_join_leads_out(stack, stack.folder)

    commit(stack, "protected")
    taken = stack.run("git", "ls-files", stack.project.name).stdout.split()
    assert taken == [f"{stack.project.name}/{name}" for name in (".env.example", "haop.toml")]
    stack.run("git", "clean", "-fdx")
    assert_join_leads_out(stack, stack.folder)

    for tag in ("installed", "protected"):
        release = stack.folder.with_name(f"release-{tag}")
        stack.run("git", "clone", "--branch", tag, ".", str(release))
        (release / ".env").write_text(f"COMPOSE_PROJECT_NAME={stack.name}\n")
        assert_join_leads_out(stack, release)
        shutil.rmtree(release)
