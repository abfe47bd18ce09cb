"""A unit or a line of the crontab counts only while its Python can run haop."""

import shlex
import sys

import pytest

from haop.core.project import Project
from haop.guard import boot, cron, systemd
from tests.guard.crontab import fake_crontab
from tests.observed import haop_toml

pytestmark = pytest.mark.quick


def enable_unit(project):
    link = project.root / "multi-user.target.wants" / systemd.path(project).name
    link.parent.mkdir()
    link.symlink_to(systemd.path(project))
    link.write_text(systemd.text(project))


@pytest.mark.parametrize(
    ("starter", "install", "remedy"),
    [
        ("cron", cron.install, "haop guard install"),
        ("systemd", enable_unit, "haop guard uninstall && haop guard install"),
    ],
)
def test_entry_of_a_removed_haop_starts_nothing(tmp_path, monkeypatch, starter, install, remedy):
    fake_crontab(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(systemd, "_MANAGER", tmp_path)
    monkeypatch.setattr(systemd, "_SYSTEM_UNITS", tmp_path)
    monkeypatch.setattr(systemd, "_is_system_unit", lambda: True)
    project, python = Project(tmp_path, haop_toml(runtime="local")), tmp_path / "python"
    python.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n')
    python.chmod(0o755)
    with monkeypatch.context() as former:
        former.setattr(sys, "executable", str(python))
        install(project)
    assert boot.starter(project) == starter
    python.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -I -S "$@"\n')  # without its packages
    assert boot.starter(project) is None
    python.unlink()
    assert (boot.starter(project), boot.install_command(project)) == (None, remedy)
