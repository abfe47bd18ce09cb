"""After a reboot, without systemd: what `haop up` installs, cron, and the nodes after a logout."""

import json
import subprocess
from pathlib import Path

import psutil
import pytest

from haop.guard import cron, process, systemd
from haop.system.waiting import wait_until
from tests import support
from tests.guard.crontab import fake_crontab


@pytest.fixture(scope="module")
def shop():
    """A project in a directory whose name needs quoting."""
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "my shop 100%", runtime="local", guard=True)) as cluster,
    ):
        yield cluster


@pytest.fixture
def crontab(shop, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(systemd, "is_running", lambda: False)
    for name in ("offered", "cron", "boot.sh"):
        (shop.project.dot_haop / "guard" / name).unlink(missing_ok=True)
    return fake_crontab(tmp_path)


def is_reported(shop, haop):
    done = haop("-C", str(shop.project.root), "status", "--json", "--strict")
    assert done.code == 0, done
    return ("guard-not-installed", "info") in {(f["code"], f["severity"]) for f in json.loads(done.out)["findings"]}


@pytest.fixture
def as_shipped(monkeypatch):
    """haop installs the guard by itself, and finds a cron that runs."""
    monkeypatch.delenv("HAOP_GUARD_AT_BOOT")
    monkeypatch.setattr(cron, "is_running", lambda: True)


def test_up_adds_the_line_and_down_removes_it(shop, crontab, as_shipped, haop):
    def lines_after(*command):
        assert (done := haop("-C", str(shop.project.root), *command)).code == 0, done
        return [line.partition(" ")[0] for line in crontab.read_text().splitlines()]

    crontab.write_text("MAILTO=me\n")
    for _ in range(2):
        assert lines_after("up", "--yes", "--json") == ["MAILTO=me", "@reboot"]
    (calls := crontab.with_name("calls")).unlink()
    assert not is_reported(shop, haop)
    assert not calls.exists(), "haop status starts no program for it"

    (shop.project.dot_haop / "guard/offered").touch()  # 0.6.0 has also written it after a yes.
    assert lines_after("down") == ["MAILTO=me"]
    assert lines_after("up") == ["MAILTO=me", "@reboot"]

    crontab.write_text(edited := crontab.read_text().replace("@reboot ", "@reboot sleep 9; "))
    lines_after("down")
    lines_after("up")
    assert crontab.read_text() == edited

    assert lines_after("guard", "uninstall") == lines_after("up") == ["MAILTO=me"]
    assert is_reported(shop, haop)


def test_nothing_is_installed_in_a_test_or_without_a_cron_that_runs(shop, crontab, haop, monkeypatch):
    monkeypatch.setattr(cron, "is_running", lambda: True)
    assert haop("-C", str(shop.project.root), "up").code == 0
    monkeypatch.delenv("HAOP_GUARD_AT_BOOT")
    monkeypatch.setattr(cron, "is_running", lambda: False)
    assert haop("-C", str(shop.project.root), "up").code == 0
    assert not crontab.exists()


def test_demo_installs_nothing(crontab, as_shipped, haop, default_ports):
    assert "haop drill failover" in (done := haop("demo", "--runtime", "local")).out, done
    assert not crontab.exists()


def test_up_succeeds_although_crontab_refuses(shop, crontab, as_shipped, haop, caplog):
    crontab.with_name("denied").touch()
    assert haop("-C", str(shop.project.root), "up").code == 0
    assert "the guard will not start at boot: crontab failed" in caplog.text
    assert process.running_guard(shop.project)
    assert is_reported(shop, haop)


def test_crontab_line_starts_the_guard_and_other_lines_stay(shop, crontab, haop, monkeypatch):
    root, proxy = str(shop.project.root), "http://me:top$e'cret@127.0.0.1:9"
    crontab.write_text(mine := "MAILTO=me\n\n# mine\n0 4 * * * true\n")
    monkeypatch.setenv("HTTPS_PROXY", proxy)
    assert [haop("-C", root, "guard", "install").code for _ in range(2)] == [0, 0]
    (line,) = crontab.read_text().removeprefix(mine).splitlines()
    assert "me:top" not in line
    assert (shop.project.dot_haop / "guard" / "boot.sh").stat().st_mode & 0o777 == 0o600
    assert json.loads(haop("-C", root, "guard", "status", "--json").out)["at_boot"] == "cron"

    process.stop(shop.project)
    command = line.removeprefix("@reboot ").replace(r"\%", "\0").partition("%")[0].replace("\0", "%")  # as cron does
    with subprocess.Popen(("sh", "-c", command), env={"PATH": "/usr/bin:/bin"}):
        try:
            guard = wait_until(lambda: process.running_guard(shop.project), deadline=60, waiting_for="the guard")
            assert psutil.Process(guard.pid).environ()["HTTPS_PROXY"] == proxy
            assert process.ensure(shop.project) == guard, "haop up leaves it alone"
        finally:
            process.stop(shop.project)
    process.ensure(shop.project)

    assert "removed an @reboot line" in haop("-C", root, "guard", "uninstall").out
    assert crontab.read_text() == mine
    assert is_reported(shop, haop)


@pytest.mark.parametrize("command", [("up",), ("guard", "status")])
def test_line_that_was_disabled_by_hand_is_noticed(shop, crontab, haop, command):
    root = str(shop.project.root)
    haop("-C", root, "guard", "install")
    assert not is_reported(shop, haop)
    crontab.write_text(f"#{crontab.read_text()}")
    haop("-C", root, *command)
    assert is_reported(shop, haop)


def test_crontab_that_cannot_be_read_whole_is_not_replaced(shop, crontab, haop):
    crontab.write_bytes(mine := "# año\n".encode("latin-1"))
    done = haop("-C", str(shop.project.root), "guard", "install")
    assert (done.code, crontab.read_bytes()) == (1, mine)
    assert "not UTF-8" in done.err


def test_local_nodes_use_nothing_that_a_logout_removes(shop):
    """systemd's RemoveIPC removes a user's files in /dev/shm, and System V segments that are not attached."""
    primary = support.primary_of(shop)
    for node in shop.project.spec.nodes:
        assert support.sql(shop, node.name, "SHOW dynamic_shared_memory_type") == [("mmap",)]
    ((pid,),) = support.sql(shop, primary, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
    maps = Path(f"/proc/{pid}/maps").read_text()
    assert "/pg_dynshmem/" in maps
    assert "/shm/" not in maps
