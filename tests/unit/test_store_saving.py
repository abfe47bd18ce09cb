"""Values that have not opened the offsite store never become the recovery file, and are never lost."""

import pytest

from haop.backup.store import changes, recovery_file
from haop.backup.store.client import StoreClient
from haop.core.project import load
from haop.errors import HaopError
from haop.system.progress import NO_PROGRESS

URL = "s3://backups/shop"
VALUES = {"OFFSITE_STORE": URL, "OFFSITE_KEY_ID": "id", "OFFSITE_KEY": "key", "OFFSITE_PASSWORD": "first"}


@pytest.fixture
def project(haop, folder):
    assert haop("init", "shop", "--backup", "shop-b").code == 0
    with (folder / "shop/haop.toml").open("a") as config, (folder / "shop/.env").open("a") as env:
        config.write(f'\n[offsite]\nstore = "{URL}"\n')
        env.write("\nOFFSITE_KEY_ID=id\nOFFSITE_KEY=key\nOFFSITE_PASSWORD=first\n")
    return load(folder / "shop")


def test_only_a_file_with_other_values_is_outdated(project):
    assert not recovery_file.is_outdated(project)  # as after haop join: the owner has the file elsewhere
    recovery_file.update(project)
    assert not recovery_file.is_outdated(project)
    recovery_file.path_of(project).write_text(recovery_file.render("shop", VALUES | {"OFFSITE_KEY": "revoked"}))
    assert recovery_file.is_outdated(project)


@pytest.mark.parametrize(
    ("answer", "is_opened"), [("backups 7\n", True), ("unreadable\n", False), ("empty\n", False), (None, False)]
)
def test_undo_writes_the_recovery_file_only_if_it_opens_the_backups(project, monkeypatch, answer, is_opened):
    def run(*_):
        if not answer:
            raise HaopError("the offsite store cannot be read")
        return answer

    monkeypatch.setattr(StoreClient, "run", run)
    for _ in range(2):
        assert changes.save_access(project, NO_PROGRESS) is is_opened
    assert recovery_file.stored(project) == (VALUES if is_opened else {})
    assert [*map(recovery_file.read, recovery_file.former_paths(project))] == ([] if is_opened else [VALUES])
