"""A restored machine leaves no recovery file for git, and no rehearsal starts that would run jobs."""

from types import SimpleNamespace

import pytest

from haop.errors import Refused
from haop.restore.isolation import job_limits
from haop.restore.machine import secrets

pytestmark = pytest.mark.quick

WORKERS, TIMESCALE = "max_worker_processes", "timescaledb.max_background_workers"


def test_recovery_file_leaves_a_folder_that_no_container_sees(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (folder := tmp_path / "shop").mkdir()
    content = "OFFSITE_STORE=s3://backups/shop\nOFFSITE_PASSWORD=sesame\n"
    (file := folder / "from the vault.txt").write_text(content)
    (other := folder / "other-recovery.env").write_text("OFFSITE_STORE=s3://backups/blog\n")

    secrets.out_of_git(folder, SimpleNamespace(access=SimpleNamespace(variables={"OFFSITE_PASSWORD": "sesame"})))

    assert (file.resolve().is_relative_to(folder), file.read_text(), other.is_symlink()) == (False, content, False)


@pytest.mark.parametrize(("preloaded", "command_line"), [
    ("pg_partman_bgw", {WORKERS: "16"}),
    ("timescaledb", {WORKERS: "16", TIMESCALE: "8"}),
    ("pg_cron", {WORKERS: "16", "cron.launch_active_jobs": "on"}),
])  # fmt: skip
def test_rehearsal_is_refused_if_the_command_overrides_every_limit(preloaded, command_line):
    with pytest.raises(Refused, match="would run the database's jobs"):
        job_limits(preloaded, command_line)


@pytest.mark.parametrize(("preloaded", "command_line", "effective"), [
    ("timescaledb", {TIMESCALE: "8"}, {WORKERS}),
    ("timescaledb", {WORKERS: "16"}, {TIMESCALE}),
    ("pg_stat_statements", {WORKERS: "16"}, set()),
    ("pglogical", {WORKERS: "0"}, set()),
])  # fmt: skip
def test_rehearsal_takes_the_limit_that_the_command_leaves(preloaded, command_line, effective):
    assert job_limits(preloaded, command_line).keys() - command_line.keys() == effective
