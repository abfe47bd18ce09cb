"""A project's folder is data for a guard, which may run as root: nothing that lies there is run by it."""

from pathlib import Path

from haop.guard import process, systemd
from haop.system.waiting import wait_until
from tests import support

# What the guard imports, from the standard library and beside it; and a file that Python runs at each start.
PLANTED = ("getpass", "json", "tomllib", "psycopg", "haop", "sitecustomize", "usercustomize")


def test_no_module_of_the_project_is_imported(folder: Path) -> None:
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
