"""Which edits `haop up --yes` carries."""

import pytest

from haop.steps.drift import reloadable
from haop.steps.drift.comparison import Drift

# The settings of this table whose context in PostgreSQL's manual is not "postmaster".
RELOADABLE = {"work_mem", "fsync", "archive_command", "session_preload_libraries", "cron.log_run", "ai.api_key"}


def edit(key, **marks):
    return Drift(key=key, value="1", of_cluster=None, **marks)


@pytest.mark.parametrize(
    ("drifts", "carried"),
    [
        ([edit("setting work_mem"), edit("setting shared_buffers"), edit("mem_limit")], {"work_mem"}),
        ([edit("setting cron.log_run"), edit("setting shop.unknown")], {"cron.log_run"}),
        ([edit("setting archive_command"), edit("setting ai.api_key")], {"archive_command", "ai.api_key"}),
        ([edit("setting fsync")], set()),
        ([edit("setting work_mem"), edit("setting work_mem", is_conflict=True)], set()),
        ([edit("setting work_mem", is_supported=False)], set()),
        ([edit("setting session_preload_libraries")], {"session_preload_libraries"}),
        ([edit("setting session_preload_libraries"), edit("mount /libraries")], set()),
    ],
)
def test_only_settings_that_are_safe_without_a_restart_are_carried(drifts, carried):
    assert reloadable.keys(drifts, RELOADABLE, has_new_image=False) == {f"setting {name}" for name in carried}
