"""The links into a private folder, and which folders the application can see."""

import errno
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from haop.application import exposed_secrets, exposure, gitignore, mount_limits, recovery_copies
from haop.application.compose_project import ComposeProject
from haop.application.exposure import VisibleFolder
from haop.core.project import applied, load_folder, location, private_folder, project_folder
from haop.core.state.records.configuration import APPLIED_CONFIGURATION, PROJECT_FOLDER
from haop.errors import BadConfiguration, Refused
from tests import support


@pytest.fixture
def root(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (made := tmp_path / "srv/shop/shop-ha").joinpath(".haop/tls").mkdir(parents=True)
    (made / ".env").write_text("A=1\n")
    (made / ".haop/tls/ca.key").write_text("key")
    return made


@pytest.fixture
def project_root(root):
    return support.make_project(root.with_name("whole")).project.root


def moved(root):
    return private_folder.move(root, private_folder.parent_outside([root.parent]))


def put_on_own_file_system(root, monkeypatch):
    rename = Path.rename

    def rename_within_one_file_system(path, target):
        if path.is_relative_to(root):
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", rename_within_one_file_system)


def plain_files(folder):
    return [name for top, _, names in os.walk(folder) for name in names if not Path(top, name).is_symlink()]


def content(root):
    return (root / ".env").read_text(), (root / ".haop/tls/ca.key").read_text()


@pytest.mark.parametrize("is_other_file_system", [False, True])
def test_files_are_read_at_their_old_paths(root, monkeypatch, is_other_file_system):
    if is_other_file_system:
        put_on_own_file_system(root, monkeypatch)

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


def test_deletion_keeps_an_env_that_was_set_aside(root):
    folder = moved(root)
    (root / ".env").write_text("OFFSITE_PASSWORD=the only copy\n")
    subprocess.run(("sed", "-i", "s/.*/A=2/", root / ".env"), check=True)
    private_folder.settle(root)

    (kept,) = private_folder.delete(root)

    assert ([*folder.iterdir()], kept.read_text(), [*root.iterdir()]) == (
        [kept],
        "OFFSITE_PASSWORD=the only copy\n",
        [],
    )


@pytest.mark.parametrize("step", ["copy2", "rmtree"])
def test_move_to_another_file_system_goes_on_after_a_failure(root, monkeypatch, step):
    def fail(path, *_, **__):
        if path == root / ".haop":
            (path / "tls/ca.key").unlink()
        if path.is_relative_to(root):
            raise OSError(errno.EIO, "Input/output error")

    put_on_own_file_system(root, monkeypatch)
    with monkeypatch.context() as patched:
        patched.setattr(shutil, step, fail)
        with pytest.raises(OSError, match="Input/output"):
            moved(root)

    private_folder.settle(root)

    assert (content(root), plain_files(root)) == (("A=1\n", "key"), [])
    assert {each.name for each in private_folder.of(root).iterdir()} == {".env", ".haop", "project-folder"}


@pytest.mark.parametrize("name", private_folder.NAMES)
def test_link_that_leads_on_from_the_private_folder_is_refused(root, tmp_path, name):
    """A checkout can have a folder with such a name."""
    inner = moved(root) / name
    inner.symlink_to(inner.rename(tmp_path / "elsewhere"))
    with pytest.raises(Refused, match="symbolic link"):
        location.require_trusted(root)


def test_private_folder_is_no_project_folder(root):
    """After `cd .haop` in a copied folder, a command must not count as one of the original."""
    (root / "haop.toml").touch()
    applied_folder = APPLIED_CONFIGURATION.path(moved(root) / ".haop")
    applied_folder.mkdir(parents=True)
    with pytest.raises(Refused, match="private folder") as raised:
        location.find(root / ".haop/tls")
    assert raised.value.hint.endswith(f"cd {root}")


def test_take_over_in_a_copy_leaves_the_record_of_its_original(project_root):
    moved(root := project_root)
    project_folder.take_over(load_folder(root))
    subprocess.run(("cp", "-r", root, copy := root.with_name("copy")), check=True)

    project_folder.take_over(load_folder(copy))

    assert [PROJECT_FOLDER.read(each / ".haop").path for each in (root, copy)] == [str(root), str(copy)]


def test_private_folder_stays_while_the_guard_uses_it(project_root, monkeypatch):
    folder = moved(root := project_root)
    monkeypatch.setattr(exposure, "visible_folders", lambda *_: [VisibleFolder(folder.parent, "a mount of web")])

    with pytest.raises(Refused, match="haop down"):
        exposed_secrets.repair(load_folder(root))

    assert private_folder.of(root) == folder


def test_snapshots_and_file_sync_leave_the_private_folder_out(project_root, tmp_path, monkeypatch):
    root = project_root
    folder, application = moved(root), ComposeProject(name="shop", folder=str(root.parent), files=[])
    monkeypatch.setattr(mount_limits, "_docker_root_and_volumes", lambda: ("/var/lib/docker", []))

    limits = mount_limits.detect_limits(root, load_folder(root).spec, application, data=None, repositories=())

    assert limits.private([str(tmp_path / "state")]) == {str(folder.parent)}


@pytest.mark.parametrize(
    ("file", "is_exposed"),
    [
        ("srv/shop/Dockerfile", True),
        ("srv/shop/.dockerignore", True),
        ("srv/shop/docker/Dockerfile.prod", True),
        ("srv/Dockerfile", True),  # the Compose files are in a folder such as deploy/
        ("srv/shop/web/Dockerfile", False),
        ("srv/shop/.docker/Dockerfile", False),  # Compose builds it, with its own folder as the context
        ("Dockerfile", False),
    ],
)
def test_builds_that_no_compose_file_names(root, tmp_path, monkeypatch, file, is_exposed):
    config = {"services": {"web": {"build": {"context": ".docker"}}}}
    monkeypatch.setattr(exposure.compose_project, "configuration", lambda *_, **__: config)
    (root.parent / "compose.yaml").touch()
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).touch()

    assert bool(exposure.plan_for(root, None)) is is_exposed


def test_new_private_folder_names_the_one_that_git_clean_has_left(root, caplog):
    former = moved(root)
    private_folder.unlink(root)

    moved(root)

    assert [str(former) in each for each in caplog.messages] == [True]


def test_env_that_is_linked_again_is_reported(root, caplog):
    moved(root)
    subprocess.run(("sed", "-i", "s/1/2/", root / ".env"), check=True)

    private_folder.settle(root)

    assert "build it again" in caplog.text


def test_copies_of_env_and_of_the_recovery_file_are_reported_and_moved(project_root):
    moved(root := project_root)
    (root.parent / "Dockerfile").touch()
    with (root / ".env").open("a") as file:
        file.write("OFFSITE_PASSWORD=secret\n")
    shutil.copy(root / ".env", root / ".env.bak")
    for copy in (root / "notes", root.parent / "rec.env"):
        copy.write_text("OFFSITE_STORE=s3://a/b\nOFFSITE_PASSWORD=secret\n")
    (root / ".env.mine").write_text("A=1\n")

    visible = exposure.visible_to(load_folder(root))
    (note,) = exposed_secrets.findings(load_folder(root), visible)
    exposed_secrets.repair(load_folder(root))

    assert note.message.endswith(": rec.env, whole/.env.bak, whole/notes")
    assert [*exposed_secrets.findings(load_folder(root), visible)] == []
    assert (root / ".env.bak").read_text() == (root / ".env").read_text()


def test_git_takes_no_copy_of_env(project_root):
    (project_root / ".gitignore").write_text(gitignore.text(load_folder(project_root).spec))
    for name in (".env.bak", ".env~"):
        shutil.copy(project_root / ".env", project_root / name)
    for command in ("init", "add --all", "ls-files .env*"):
        done = subprocess.run(("git", *command.split()), cwd=project_root, capture_output=True, text=True, check=True)
    assert done.stdout.split() == [".env.example"]


def test_moved_main_folder_does_not_yield_to_the_release_that_it_has_replaced(project_root, tmp_path, monkeypatch):
    former, release, final = project_root, project_root.with_name("release"), project_root.with_name("moved")
    (state := tmp_path / "records").mkdir()
    monkeypatch.setattr(project_folder, "_record_folders", lambda project: [state, project.dot_haop])
    monkeypatch.setattr(project_folder, "_may_share_resources", lambda folder, _: folder.exists())
    project_folder.claim(load_folder(former))
    for copy in (release, staging := former.with_name("staging")):
        shutil.copytree(former, copy)
    project_folder.take_over(load_folder(release))
    shutil.copytree(release, final)
    shutil.rmtree(release)

    assert [project_folder.find(load_folder(each), [former]) for each in (final, staging)] == [None, former]
