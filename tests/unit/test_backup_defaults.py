"""What the backups do if `haop.toml` and the options say nothing."""

import os
import re
import subprocess
import time
import tomllib
from pathlib import Path

import pytest

from haop.backup import default_folder, defaults, disk, space
from haop.errors import Refused
from haop.features import sidecar_kinds
from haop.model.config.spec import ClusterSpec
from haop.system.files import shipped

GB = 10**9
PROTECTED = """
cluster = {name = "shop-ha", postgres = 17, runtime = "container"}
database = {name = "shop", owner = "shop"}
"""
SERVICE, LONE = 'container = {project = "shop", service = "db"}', 'container = {name = "db"}'


@pytest.mark.parametrize(
    ("container", "backup", "offsite", "undecided"),
    [
        (SERVICE, "", None, ["files"]),
        (SERVICE, "", "", ["files", "drill"]),
        (SERVICE, "files = false", 'drill_every = "0s"', []),
        (SERVICE, "files = true", 'drill_every = "7d"', []),
        (LONE, "", "", ["files", "drill"]),
    ],
)
def test_only_a_missing_key_that_can_work_is_undecided(container, backup, offsite, undecided):
    store = "" if offsite is None else f'[offsite]\nstore = "s3://bucket"\n{offsite}'
    text = f'{PROTECTED}{container}\n[backup]\nrepository = "/mnt/backups"\n{backup}\n{store}'
    spec = ClusterSpec.from_toml(tomllib.loads(text), sidecar_kinds())
    assert ["files" if "files" in finding.message else "drill" for finding in defaults.findings(spec)] == undecided


@pytest.mark.parametrize(
    ("database", "files", "free", "keep"),
    [
        (1, 0, 50, None),
        (10, 0, 80, None),
        (10, 0, 55, "14d"),
        (10, 20, 55, "7d"),
        (10, 0, 25, "refused"),
        (0, 1, 20, "refused"),
    ],
)
def test_retention_leaves_a_fifth_of_a_disk_of_100_gb_free(database, files, free, keep):
    sizes = (database * GB, files * GB, free * GB, 100 * GB)
    if keep == "refused":
        with pytest.raises(Refused, match="less than a fifth"):
            space.fitting_retention(*sizes)
    else:
        assert space.fitting_retention(*sizes).get("keep") == keep


@pytest.mark.parametrize(
    ("mounts", "expected"),
    [
        ({"/var/lib/postgresql": "/docker/volumes/a/_data", "/var/lib/postgresql/data": "/mnt/db"}, "/mnt/db"),
        ({"/var/lib/postgresql": "/srv/docker/volumes/a/_data", "/dumps": "/mnt/dumps"}, "/srv/docker/volumes/a/_data"),
        ({"/dumps": "/mnt/dumps"}, "/srv/docker/containers/1/hostname"),
    ],
)
def test_disk_of_the_data_is_that_of_the_innermost_mount(mounts, expected):
    container = {
        "Config": {"Env": ["PGDATA=/var/lib/postgresql/data"]},
        "Mounts": [{"Destination": target, "Source": source} for target, source in mounts.items()],
        "HostnamePath": "/srv/docker/containers/1/hostname",
    }
    assert disk.data_path(container) == Path(expected)


def test_default_folder_is_outside_of_what_the_application_sees(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "stack/data"))
    assert default_folder.preferred("shop", []) == tmp_path / "stack/data/haop/backups/shop"
    assert not default_folder.preferred("shop", [tmp_path / "stack"]).is_relative_to(tmp_path)
    assert default_folder.preferred("shop", [Path("/")]) is None


@pytest.mark.parametrize("is_own_home", [True, False])
def test_default_folder_of_a_user_without_an_account(tmp_path, monkeypatch, is_own_home):
    monkeypatch.delenv("XDG_DATA_HOME")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(default_folder, "SYSTEM_REPOSITORIES", Path("not absolute"))
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid if is_own_home else 2_000_000_000)
    assert default_folder.preferred("shop", []) == (tmp_path / "haop-backups/shop" if is_own_home else None)


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({}, ""),
        ({"current": 600}, "no WAL arrives"),
        ({"failed": 0}, "scheduled backup has failed"),
        ({"unsound": 0}, "restore test has failed"),
        ({"files_failed": 0}, "files are not backed up"),
        ({"files_failed": 600}, ""),
        ({"offsite.copied": 1200}, "not copied"),
        ({"offsite.failed-copy_backups": 60}, ""),
        ({"offsite.failed-copy_backups": 1200}, "not copied"),
        ({"offsite.lacking": 0}, "lost objects"),
    ],
)
def test_health_check_fails_while_the_backups_fail(tmp_path, files, reason):
    for name, age in {"current": 0, "offsite.copied": 0, **files}.items():
        at = int(time.time()) - age
        (tmp_path / name).write_text(f"{at} a reason\n")
        os.utime(tmp_path / name, (at, at))
    environment = {**os.environ, "HAOP_REPOSITORY": str(tmp_path), "HAOP_SECRETS": str(tmp_path)}
    template = (shipped("templates") / "backup/backup_health.sh.j2").read_text()
    (script := tmp_path / "check").write_text(re.sub(r"\{% include .*", "become() { :; }", template))
    done = subprocess.run(("sh", script, "15"), env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, reason in done.stdout) == (int(bool(reason)), True), done
