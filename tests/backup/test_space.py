"""The estimate of the backups' space in the plans, and their present total."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from haop.backup.config import Archive
from haop.backup.folder import estimate_new
from haop.backup.space import estimate
from haop.cli.output import adopt
from haop.cli.output import backup as output
from haop.core.operations.init import Protection
from haop.model.text import size
from haop.steps.adoption import plan
from tests.backup.scheduled_backups import Backups
from tests.unit.samples.adoption import adoption
from tests.unit.samples.old_container import SERVER

pytestmark = pytest.mark.quick

GB = 2**30


@pytest.mark.parametrize("days", [7, 1])
def test_manual_has_the_estimate_for_ten_gigabytes(days):
    archive = Archive(repository="/b", full_seconds=days * 86400, keep_weekly=4, keep_monthly=3)
    found = estimate(archive, 10 * GB, has_store=False)
    row = f"| {found.month_bytes / GB:.0f} GB | {found.year_bytes / GB:.0f} GB |"
    assert row in (Path(__file__).parents[2] / "docs" / "backups.md").read_text()


@pytest.mark.parametrize(("free", "period"), [(30, "a month"), (60, "a year"), (70, None)])
def test_warning_counts_the_copy_of_a_restore_test(folder, free, period):
    found = replace(estimate_new(Protection(str(folder)), 10 * GB, has_store=False), free_bytes=free * GB)
    assert (f"after {period}," in found.shortage) if period else (found.shortage is None)


@pytest.mark.parametrize("is_large", [False, True])
def test_plan_of_an_adoption_has_the_space_and_warns_of_a_small_disk(folder, is_large):
    server = replace(SERVER, database_bytes=shutil.disk_usage(folder).total if is_large else 2**20)
    made = plan.with_protection(adoption(server=server), Protection(str(folder / "new" / "backups")), has_store=True)
    for result in (adopt.short_plan(made, None, "haop", "shop"), adopt.planned(made, None)):
        text = "\n".join(result.text)
        assert f"{size(made.space.year_bytes)} after a year, also offsite" in text
        assert ("backup-space" in text) == is_large


def test_list_has_the_total_of_backups_and_wal(folder):
    backups = Backups(folder)
    backups.add(2)
    backups.add(1)
    stored = sum(path.stat().st_size for path in backups.home.rglob("*.gz"))
    listed = output.backups(backups.read(), ())
    assert listed.document["total_bytes"] == stored
    assert f"total: {size(stored)}, of which {size(stored * 4 // 6)} are WAL" in listed.text
