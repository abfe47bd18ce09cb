"""The guard may run as root, so it never executes files from the project directory."""

from pathlib import Path

from haop.guard import process, systemd
from haop.system.waiting import wait_until
from tests import support

# Modules that the guard imports, and those that Python imports at every start.
PLANTED = ("getpass", "json", "tomllib", "psycopg", "haop", "sitecustomize", "usercustomize")


def test_guard_imports_no_module_from_project_directory(folder: Path) -> None:
    cluster = support.make_project(folder / "shop", guard=True)
    root, canary = cluster.project.root, folder / "ran"
    canary.touch(mode=0o666)
    for name in PLANTED:
        (root / f"{name}.py").write_text(f"open({str(canary)!r}, 'a').write({name!r})\nraise SystemExit('planted')\n")
    with support.running(cluster):
        there = wait_until(lambda: process.running_guard(cluster.project), deadline=30, waiting_for="a guard")
        assert canary.read_text() == ""
        assert Path(f"/proc/{there.pid}/cwd").readlink() == Path("/")
    assert "WorkingDirectory=/\n" in systemd.text(cluster.project)
    assert '"-P"' in systemd.text(cluster.project)
