"""The tests find their source files also in an unpacked archive."""

import shutil

import pytest

from tests import checkout


@pytest.fixture
def archive(tmp_path):
    """A tree without a repository of its own, in which `make` has run."""
    root = tmp_path / "haop"
    for name in ("haop/cli.py", "haop/__pycache__/cli.pyc", ".venv/bin/activate", "matrix.jsonl"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).touch()
    shutil.copy(checkout.ROOT / ".gitignore", root)
    return root


def test_ignored_files_of_an_archive_are_no_source(archive):
    assert checkout.files(archive) == [archive / ".gitignore", archive / "haop/cli.py"]


def test_a_repository_above_an_archive_is_not_asked(archive):
    (archive.parent / ".git").mkdir()
    if checkout.git("init", root=archive.parent) is None:
        pytest.skip("git is not on this machine")
    assert checkout.git("rev-parse", "--git-dir", root=archive) is None
