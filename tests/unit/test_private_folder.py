"""The links into a private folder, and which folders the application can see."""

import errno
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from haop.application import exposure, recovery_copies
from haop.application.compose_project import ComposeProject
from haop.application.exposure import VisibleFolder
from haop.core.project import applied, location, private_folder
from haop.errors import BadConfiguration, Refused


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (made := tmp_path / "srv/shop/shop-ha").joinpath(".haop/tls").mkdir(parents=True)
    (made / ".env").write_text("A=1\n")
    (made / ".haop/tls/ca.key").write_text("key")
    return made


def moved(root):
    return private_folder.move(root, private_folder.parent_outside([root.parent]))


def plain_files(folder):
    return [name for top, _, names in os.walk(folder) for name in names if not Path(top, name).is_symlink()]


def content(root):
    return (root / ".env").read_text(), (root / ".haop/tls/ca.key").read_text()


@pytest.mark.parametrize("is_other_file_system", [False, True])
def test_files_are_read_at_their_old_paths(root, monkeypatch, is_other_file_system):
    def refuse(*_):
        raise OSError(errno.EXDEV, "Invalid cross-device link")

    if is_other_file_system:
        monkeypatch.setattr(Path, "rename", refuse)

    folder = moved(root)

    assert (content(root), plain_files(root)) == (("A=1\n", "key"), [])
    assert (folder.stat().st_mode & 0o777, (root / ".env").stat().st_mode & 0o777) == (0o700, 0o600)
    location.require_trusted(root)


def test_copy_gets_its_own_files_and_cannot_delete_those_of_its_original(root):
    original, first, second = moved(root), root.with_name("first"), root.with_name("second")
    for copy in (first, second):
        subprocess.run(("cp", "-r", root, copy), check=True)

    private_folder.settle(first)
    (first / ".env").write_text("A=2\n")
    (first / ".haop/tls/ca.key").write_text("other")
    private_folder.delete(second)

    assert (content(root), private_folder.of(root), plain_files(first)) == (("A=1\n", "key"), original, [])


def test_renamed_folder_keeps_its_private_folder(root):
    folder, renamed = moved(root), root.rename(root.with_name("renamed"))

    private_folder.settle(renamed)

    assert (private_folder.of(renamed), (folder / "project-folder").readlink()) == (folder, renamed)


def test_env_that_was_moved_away_keeps_its_content_when_the_applied_one_is_written(root):
    folder = moved(root)
    (root / ".env").rename(root / ".env.old")

    applied.restore_missing_files(root, {".env": b"A=applied\n"})

    assert (content(root)[0], plain_files(root)) == ("A=applied\n", [])
    assert [each.read_text() for each in folder.glob(".env.*")] == ["A=1\n"]


def test_missing_private_folder_is_named(root):
    shutil.rmtree(folder := moved(root))
    location.require_trusted(root)
    with pytest.raises(BadConfiguration, match=folder.name):
        private_folder.require_present(root)


def test_link_into_a_folder_that_others_can_change_is_refused(root):
    moved(root).chmod(0o777)
    with pytest.raises(Refused, match="not yours alone"):
        location.require_trusted(root)


def test_link_of_the_user_stays_refused(root):
    (root / ".env").rename(root.parent / ".env")
    (root / ".env").symlink_to(root.parent / ".env")
    with pytest.raises(Refused, match="symbolic link"):
        location.require_trusted(root)


def test_private_folder_is_outside_all_that_the_application_sees(root, tmp_path):
    visible = [VisibleFolder(root.parent, "a"), VisibleFolder(tmp_path / "state", "b")]
    assert exposure.plan(root, visible).parent == tmp_path / "home/.local/state/haop"


def test_user_without_a_folder_outside_is_told_how_to_create_one(root):
    with pytest.raises(Refused) as raised:
        private_folder.parent_outside([Path("/")])
    assert "sudo install -d" in raised.value.hint


@pytest.mark.parametrize(
    ("service", "cause"),
    [
        ({"build": {"context": "."}}, "the build context of web"),
        ({"build": {"context": ".."}}, "the build context of web"),
        ({"build": {"context": "web", "additional_contexts": {"all": "."}}}, "the build context of web"),
        ({"build": {"context": "web", "additional_contexts": {"base": "docker-image://debian"}}}, None),
        ({"build": {"context": "https://example.invalid/shop.git"}}, None),
        ({"volumes": [{"source": "./shop-ha"}]}, "a mount of web"),
        ({"volumes": [{"source": "bound"}]}, "a mount of web"),
        ({"volumes": [{"source": "./shop-ha/.haop/tls/ca.crt"}, {"source": "./shop"}, {"source": "data"}, {}]}, None),
        ({"volumes": [{"source": "/"}]}, None),
    ],
)
def test_contexts_and_mounts_that_contain_the_project(root, monkeypatch, service, cause):
    volumes = {"data": {}, "bound": {"driver_opts": {"o": "bind", "device": str(root.parent)}}}
    config = {"services": {"web": service}, "volumes": volumes}
    monkeypatch.setattr(exposure.compose_project, "configuration", lambda *_, **__: config)
    (file := root.parent / "prod.yaml").touch()

    move = exposure.plan_for(root, ComposeProject(name="shop", folder=str(root.parent), files=[str(file)]))

    assert (move and move.cause.name) == cause


def test_recovery_file_is_found_by_its_content(root):
    text, folder = "OFFSITE_STORE='s3://a/b'\nOFFSITE_PASSWORD='the password'\n", root.parent
    (folder / "deep").mkdir()
    (folder / "deep/notes").write_bytes(text.encode("utf-16"))
    (folder.parent / "above.txt").write_text(text)
    (folder / "recovery.env.example").write_text(text.replace("the password", "..."))
    visible = [VisibleFolder(folder.parent, "the build context of web")]

    recovery_copies.move_out(recovery_copies.anywhere(root, visible, "the password"), visible)

    assert sorted(plain_files(folder.parent)) == [".env", "ca.key", "recovery.env.example"]
    assert (folder.parent / "above.txt").read_text() == text
