"""The snapshots in the folder for backups have no password, so other users must not reach them."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from haop.backup.files.worker.backend import Backend
from haop.errors import HaopError


@pytest.fixture
def backend(tmp_path):
    (tmp_path / "haop-files").mkdir()
    (tmp_path / "haop-files").chmod(0o755)
    return Backend((), {}, Mock(), folder=tmp_path)


def test_open_repository_is_closed(backend):
    backend.keep_private(is_behind_closed_folder=False)

    assert (backend.folder / "haop-files").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("answer", [None, PermissionError], ids=["ignored as by NTFS", "refused as by exFAT"])
def test_disk_without_modes_gets_snapshots_only_behind_a_closed_folder(backend, monkeypatch, answer):
    monkeypatch.setattr(Path, "chmod", Mock(side_effect=answer))

    backend.keep_private(is_behind_closed_folder=True)
    with pytest.raises(HaopError, match="all users could read the snapshots"):
        backend.keep_private(is_behind_closed_folder=False)
