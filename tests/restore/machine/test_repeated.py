"""`haop restore machine` can be repeated until its end."""

import pytest

from haop.core.operations import post_restore
from haop.restore.machine import command
from tests.backup.support import cleaned_up, rows, write
from tests.restore.machine.test_cluster import URL, restore, stores  # noqa: F401 - fixtures

pytestmark = pytest.mark.timeout(600)


@pytest.mark.parametrize(("module", "name"), [(post_restore, "complete"), (command, "Restored")])
def test_restore_goes_on_after_its_database_has_started(restore, folder, monkeypatch, module, name):  # noqa: F811
    def interrupted(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(module, name, interrupted)
        first = restore(URL, "--yes")

    with cleaned_up(folder / "new") as cluster:
        assert first.code == 130, first
        write(cluster, 11, 11)
        second = restore(URL, "--yes")
        assert (second.code, rows(cluster)) == (0, {*range(1, 12)}), second
        third = restore(URL, "--yes")
        assert (third.code, "has an earlier restore" in third.err) == (2, True), third
