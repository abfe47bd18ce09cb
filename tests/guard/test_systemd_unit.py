"""The guard's systemd unit.

systemd does not run where the tests run, so a fake `systemctl` implements what the commands need. It starts the
unit's ExecStart with the unit's WorkingDirectory and environment.
"""

import os
import pwd
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import get_args

import psutil
import pytest

from haop.core.cluster import Cluster
from haop.errors import CommandFailed, HaopError, Refused
from haop.guard import boot, process
from haop.guard import systemd as unit
from haop.guard.actions import Actions
from haop.guard.decide import Decision, Repair
from haop.guard.problems import Problems
from tests import support
from tests.conftest import Haop
from tests.guard.crontab import fake_crontab

_SYSTEMCTL = """import os, re, shlex, signal, subprocess, sys, time
from pathlib import Path
words = [word for word in sys.argv[1:] if not word.startswith("-")]
folder = Path({folder!r})
with (folder / "asked").open("a") as asked:
    print(*words, file=asked)
if (folder / "broken").exists() and words[0] == "enable":
    sys.exit("Failed to enable unit: Access denied")
lines = [line.partition("=") for file in folder.glob("*.service") for line in file.read_text().splitlines()]
settings = {{key: value for key, _, value in lines}}
if "--user" in sys.argv and "XDG_RUNTIME_DIR" not in os.environ:
    sys.exit("Failed to connect to bus: No medium found")
if words[0] in ("enable", "disable"):
    link = folder / f"{{settings['WantedBy']}}.wants" / words[1]
    link.parent.mkdir(exist_ok=True)
    link.unlink(missing_ok=True)
    if words[0] == "enable":
        link.symlink_to(folder / words[1])
if words[0] == "is-active":
    sys.exit(0 if (folder / "active").exists() else 3)
if words[0] == "restart":
    os.kill(pid := int((folder / "pid").read_text()), signal.SIGTERM)
    while (status := Path(f"/proc/{{pid}}/status")).exists() and "zombie" not in status.read_text():
        time.sleep(0.05)
if words[0] == "restart" or (words[0] == "enable" and not (folder / "active").exists()):
    environment = {{"PATH": "/usr/bin:/bin"}}
    if file := settings.get("EnvironmentFile"):
        for name, value in re.findall(r'(?m)^(\\w+)="(.*)"$', Path(file.removeprefix("-")).read_text()):
            environment[name] = re.sub(r"\\\\(.)", r"\\1", value)
    argv = [word.replace("%%", "%").replace("$$", "$") for word in shlex.split(settings["ExecStart"])]
    guard = subprocess.Popen(argv, env=environment, cwd=settings["WorkingDirectory"].replace("%%", "%"),
        start_new_session=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    (folder / "pid").write_text(str(guard.pid))
"""


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    """A project in a directory whose name needs quoting."""
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "my shop 100%", runtime="local", guard=True)) as cluster,
    ):
        yield cluster


@pytest.fixture
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    program = tmp_path / "bin" / "systemctl"
    program.parent.mkdir()
    (script := tmp_path / "systemctl.py").write_text(_SYSTEMCTL.format(folder=str(tmp_path)))
    program.write_text(f'#!/bin/sh\nexec {shlex.join((sys.executable, str(script)))} "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(program.parent), prepend=":")
    monkeypatch.setattr(unit, "_MANAGER", tmp_path)
    monkeypatch.setattr(unit, "_SYSTEM_UNITS", tmp_path)
    monkeypatch.setattr(unit, "_USER_UNITS", tmp_path)
    monkeypatch.setattr(unit, "_LINGERING", tmp_path)
    return tmp_path


@pytest.fixture
def as_user(systemd, monkeypatch):
    """haop installs a user unit. `loginctl` lets the user linger, unless the file `forbidden` exists."""
    monkeypatch.setattr(unit, "_is_system_unit", lambda: False)
    name = pwd.getpwuid(os.geteuid()).pw_name
    program = systemd / "bin" / "loginctl"
    program.write_text(f"#!/bin/sh\ncd {systemd} && test ! -e forbidden && touch {name}\n")
    program.chmod(0o755)


def test_systemd_unit_install_replaces_guard_and_uninstall_removes_unit(shop: Cluster, systemd: Path) -> None:
    before = process.running_guard(shop.project)
    assert before
    there = unit.install(shop.project)
    assert there.pid != before.pid
    assert process.running_guard(shop.project) == there
    text = unit.path(shop.project).read_text()
    assert "KillMode=process" in text  # PostgreSQL's processes may be its children
    assert process.ensure(shop.project) == there, "haop up leaves it alone"
    assert unit.install(shop.project) == process.running_guard(shop.project), "twice does no harm"
    assert unit.uninstall(shop.project) == systemd / f"haop-guard-{shop.project.spec.name}.service"
    assert unit.uninstall(shop.project) is None
    assert "disable" in (systemd / "asked").read_text()
    process.stop(shop.project)
    process.ensure(shop.project)


def test_systemd_unit_gets_environment_from_private_file(shop, systemd, monkeypatch):
    proxy = 'http://me:top$e"cr\\et@127.0.0.1:9'
    monkeypatch.setenv("HTTPS_PROXY", proxy)
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    first = unit.install(shop.project)
    assert psutil.Process(first.pid).environ().items() >= {"HTTPS_PROXY": proxy, "DOCKER_TLS_VERIFY": "1"}.items()
    with_secret = [file for file in systemd.glob("haop-guard-*") if "me:top" in file.read_text()]
    assert [file.stat().st_mode & 0o777 for file in with_secret] == [0o600]

    (systemd / "active").touch()
    assert unit.install(shop.project) == first
    monkeypatch.delenv("HTTPS_PROXY")
    assert "HTTPS_PROXY" not in psutil.Process(unit.install(shop.project).pid).environ()

    unit.uninstall(shop.project)
    assert list(systemd.glob("haop-guard-*")) == []
    process.stop(shop.project)
    process.ensure(shop.project)


def test_systemd_install_adds_environment_file_and_keeps_edits(shop, systemd):
    path, wanted = unit.path(shop.project), unit.text(shop.project)
    path.write_text(re.sub(r"(EnvironmentFile|RequiresMountsFor|ExecStartPre)=.*\n", "", wanted))
    unit.install(shop.project)
    assert path.read_text() == wanted
    file = path.with_suffix(".env")
    file.write_text(edited := f"{file.read_text()}MINE=1\n")
    with pytest.raises(Refused, match="was edited by hand"):
        unit.install(shop.project)
    assert file.read_text() == edited


def test_systemd_unit_rejects_newline_in_variable(shop, monkeypatch):
    monkeypatch.setenv("DOCKER_CONTEXT", "one\ntwo")
    with pytest.raises(Refused, match="'DOCKER_CONTEXT' contains a control character"):
        unit.text(shop.project)


def test_systemd_unit_ignores_unneeded_variables(shop, systemd, monkeypatch):
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", '{"auths": {}}')
    monkeypatch.setenv("DOCKER_NOTE", "two\nlines")
    guard = unit.install(shop.project)
    assert not {"DOCKER_AUTH_CONFIG", "DOCKER_NOTE"} & psutil.Process(guard.pid).environ().keys()
    unit.uninstall(shop.project)
    process.stop(shop.project)
    process.ensure(shop.project)


def test_edited_systemd_unit_is_kept(shop: Cluster, systemd: Path) -> None:
    path = unit.path(shop.project)
    path.write_text(f"{unit.text(shop.project)}Nice=5\n")
    with pytest.raises(Refused, match="with other content than haop would write"):
        unit.install(shop.project)
    assert path.read_text().endswith("Nice=5\n")
    path.write_text("[Unit]\nDescription=another's\n")
    with pytest.raises(Refused, match="was not written for"):
        unit.uninstall(shop.project)
    assert path.exists()


@pytest.mark.parametrize("left", [b"", bytes(300)], ids=len)
def test_a_unit_that_a_power_cut_has_emptied_is_installed_and_uninstalled(shop, systemd, left):
    path = unit.path(shop.project)
    for file in (path, path.with_suffix(".env")):
        file.write_bytes(left)
    unit.install(shop.project)
    assert path.read_text() == unit.text(shop.project)
    path.write_bytes(left)
    assert unit.uninstall(shop.project) == path
    assert [*systemd.rglob("haop-guard-*")] == []
    process.stop(shop.project)
    process.ensure(shop.project)


def test_a_masked_unit_is_kept(shop, systemd):
    unit.path(shop.project).symlink_to(os.devnull)
    for command in (unit.install, unit.uninstall):
        with pytest.raises(Refused):
            command(shop.project)


def test_systemd_unit_is_removed_if_enable_fails(shop: Cluster, systemd: Path) -> None:
    (systemd / "broken").touch()
    with pytest.raises(CommandFailed, match="Access denied"):
        unit.install(shop.project)
    assert not unit.path(shop.project).exists()
    process.ensure(shop.project)


def test_up_installs_the_unit_and_down_removes_it(shop, systemd, haop, monkeypatch):
    monkeypatch.delenv("HAOP_GUARD_AT_BOOT")
    root, path = str(shop.project.root), unit.path(shop.project)
    path.write_text(unit.text(replace(shop.project, root=shop.project.root.with_name("its former name"))))
    assert (done := haop("-C", root, "up", "--yes")).code == 0, done
    assert (boot.starter(shop.project), path.read_text()) == ("systemd", unit.text(shop.project))
    assert process.running_guard(shop.project).pid == int((systemd / "pid").read_text())

    assert (done := haop("-C", root, "down")).code == 0, done
    assert [*systemd.rglob("haop-guard-*")] == []

    (systemd / "broken").touch()
    assert (done := haop("-C", root, "up")).code == 0, done
    assert (bool(process.running_guard(shop.project)), path.exists()) == (True, False)


def test_second_cluster_of_the_same_name_gets_cron(shop, systemd, tmp_path):
    crontab, path = fake_crontab(systemd / "bin"), unit.path(shop.project)
    (tmp_path / "haop.toml").touch()
    path.write_text(of_the_first := unit.text(replace(shop.project, root=tmp_path)))
    boot.install(shop.project)
    assert "@reboot" in crontab.read_text()
    boot.uninstall(shop.project)
    assert (crontab.read_text(), path.read_text()) == ("", of_the_first)


def test_status_follows_the_unit(shop, systemd, as_user):
    assert boot.starter(shop.project) is None
    assert boot.install(shop.project).problem is None
    assert boot.starter(shop.project) == "systemd"
    lingering = systemd / pwd.getpwuid(os.geteuid()).pw_name
    lingering.unlink()
    assert boot.starter(shop.project) is None, "a user unit then starts only at a login"
    lingering.touch()
    subprocess.run(("systemctl", "disable", unit.path(shop.project).name), check=True)
    assert boot.starter(shop.project) is None


def test_user_who_may_not_linger_gets_cron_or_a_warning(shop, systemd, as_user, monkeypatch):
    (systemd / "forbidden").touch()
    crontab = fake_crontab(systemd / "bin")
    boot.install(shop.project)
    assert (boot.starter(shop.project), unit.path(shop.project).exists()) == ("cron", False)
    boot.uninstall(shop.project)
    assert crontab.read_text() == ""

    monkeypatch.setattr("haop.guard.cron.is_available", lambda: False)
    with pytest.raises(Refused, match="only while you are logged in"):
        boot.install(shop.project, only_lasting=True)
    assert not unit.path(shop.project).exists()
    assert "ends at your logout" in boot.install(shop.project).problem[0]


def test_unit_waits_for_the_mount_and_replaces_one_that_did_not(shop, systemd, as_user):
    path, wanted = unit.path(shop.project), unit.text(shop.project)
    settings = dict(line.split("=", 1) for line in wanted.replace("%%", "%").splitlines() if "=" in line)
    assert shlex.split(settings["RequiresMountsFor"]) == [str(shop.project.root), sys.prefix]
    subprocess.run(shlex.split(settings["ExecStartPre"].replace("$$", "$")), check=True, timeout=30)
    path.write_text(re.sub(r"(RequiresMountsFor|ExecStartPre)=.*\n", "", wanted))
    unit.install(shop.project)
    assert path.read_text() == wanted


def test_install_without_systemd_and_cron_is_refused_but_print_works(shop, haop, monkeypatch):
    root = str(shop.project.root)
    with monkeypatch.context() as patch:
        patch.setenv("PATH", "/nowhere")
        refused = haop("-C", root, "guard", "install")
    assert refused.code == 2
    assert "systemd is not running, and cron is not installed" in refused.err
    printed = haop("-C", root, "guard", "install", "--print")
    assert printed.out == unit.text(shop.project)
    line = next(line for line in printed.out.splitlines() if line.startswith("ExecStart="))
    argv = [word.replace("%%", "%") for word in shlex.split(line.removeprefix("ExecStart="))]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)  # a guard is already running
    assert done.returncode == 2
    assert "a guard is already running for this cluster" in done.stderr


def test_guard_stop_needs_no_confirmation(shop: Cluster, haop: Haop) -> None:
    """Stopping the guard loses no data. The test has no terminal, so a prompt would fail."""
    assert process.running_guard(shop.project)
    done = haop("-C", str(shop.project.root), "guard", "stop")
    assert (done.code, done.out.partition(" (")[0]) == (0, "guard stopped"), done
    process.ensure(shop.project)


def test_failed_action_is_audited_with_readable_name(shop: Cluster) -> None:
    for decision in get_args(Decision.__value__):
        assert re.fullmatch("[a-z ]+", decision.what), decision
    Actions(shop, Problems()).report_problem(Repair.what, HaopError("it does not start"), "db2")
    last = list(shop.project.events())[-1]
    assert (last.action, last.outcome, last.node) == ("guard repair", "failed", "db2")
