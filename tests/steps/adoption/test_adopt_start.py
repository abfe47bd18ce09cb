"""However a stack is started, and whatever git removes of haop's files, `haop adopt` brings its database back."""

import json

from tests.core.compose.application import Stack
from tests.steps.adoption.git import commit, git
from tests.steps.adoption.shop import ROWS, SHOP, findings, succeed


def assert_restored(haop, stack):
    assert "already adopted" not in succeed(haop, "adopt", "db", "--yes").out
    assert stack.sql(ROWS) == "1000"
    assert (stack.project / ".env").exists()


def test_adopt_restores_what_git_or_another_start_has_removed(haop, folder):
    stack, override = Stack(folder, 17, *SHOP), folder / "compose.override.yaml"
    stack.file.write_bytes(original := stack.file.read_bytes().rstrip().replace(b"\n", b"\r\n"))
    git(folder, "init")
    commit(folder, "before")
    with stack.running():
        assert (done := stack.adopt(haop, "--stop-with-stack")).code == 0, done
        commit(folder, "after")
        git(folder, "clean", "-xfd")
        assert_restored(haop, stack)

        git(folder, "checkout", "before")
        assert git(folder, "add", "--all", "--dry-run") == ""
        git(folder, "clean", "-xfd")
        stack.compose("up", "--detach", "db")
        succeed(haop, "adopt", "db", "--dry-run")
        assert not stack.project.exists()
        assert_restored(haop, stack)

        stack.compose("down")
        git(folder, "clean", "-xfd")
        succeed(haop, "adopt", "db", "--yes")
        stack.compose("up", "--detach", "--wait")
        assert (stack.sql(ROWS), override.exists(), stack.file.read_bytes()) == ("1000", True, original)

        assert stack.attempt("-f", "compose.yaml", "up", "--detach", "--wait", "db").returncode
        assert "haop adopt" in stack.log()
        assert findings(haop)["service-replaced"]["hint"].endswith("haop adopt db")
        assert_restored(haop, stack)
        stack.compose("-f", "compose.yaml", "up", "--detach", "--wait")
        assert (stack.sql(ROWS), override.exists()) == ("1000", False)
        shown = json.loads(succeed(haop, "adopt", "db", "--json", "--dry-run").out)
        assert (shown["done"], shown["start"]) == (True, "docker compose -f compose.yaml up --detach")

        succeed(haop, "adopt", "--undo", "--yes")
        assert (stack.await_sql(ROWS), override.exists(), stack.file.read_bytes()) == ("1000", False, original)
