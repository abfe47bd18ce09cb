"""What follows a new release of an adopted application, and what a deleted release leaves."""

import shutil
import tomllib
from types import SimpleNamespace

import pytest

from haop.application import relocation
from haop.application.compose_project import ComposeProject
from haop.core.project import deleted_releases, private_folder
from haop.model.config.sections import ComposeSpec

ENV = "CLUSTER_ID=0123456789abcdef\nOFFSITE_PASSWORD=present\n"


def test_files_follow_a_release_but_data_and_backups_stay(tmp_path):
    old, new = (ComposeProject(name="shop", folder=str(tmp_path / name), files=()) for name in "23")
    for name in ("2/space", "3/space", "3/data", "3/backups", "3/words"):
        (tmp_path / name).mkdir(parents=True)
    mounts = ("words:/words:ro", "space:/space", "ignored:/ignored:ro")
    applied = ComposeSpec(volumes=tuple(f"{old.folder}/{mount}" for mount in mounts))
    written = [f"{tmp_path}/1/{mounts[0]}", *applied.volumes[1:]]  # Git has the path of the first release.
    rest = f'[[nodes]]\nvolume = "{old.folder}/data"\n[backup]\nrepository = "{old.folder}/backups"\n'

    config = relocation.config_of_release(f"[compose]\nvolumes = {written}\n{rest}", old, new, applied)

    volumes = [f"{new.folder}/{mounts[0]}", *applied.volumes[1:]]
    assert tomllib.loads(config) == {"compose": {"volumes": volumes}, **tomllib.loads(rest)}


def release(top, name, env, files=()):
    (root := top / name / "shop-ha").mkdir(parents=True)
    for path, text in {".env": env, ".haop/tls/ca.key": name, ".haop/shop-recovery.env": "same", **dict(files)}.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    return root, private_folder.move(root, top / "haop")


EVERYTHING = {".env", "ca.key", "shop-recovery.env"}


@pytest.mark.parametrize(
    ("env", "files", "is_deleted", "left"),
    [
        (ENV, {}, True, set()),
        (ENV, {}, False, EVERYTHING),
        (ENV.replace("present", "former"), {}, True, EVERYTHING),
        (f"{ENV}\nONLY_HERE=1\n", {}, True, EVERYTHING),
        (ENV.replace("0123", "3210"), {}, True, EVERYTHING),
        (ENV, {".haop/former-stores/old.env": "only here", ".haop/unknown": "too"}, True, {"old.env", "unknown"}),
    ],
)
def test_a_deleted_release_leaves_only_what_exists_nowhere_else(tmp_path, env, files, is_deleted, left):
    former, folder = release(tmp_path, "1", env, files)
    root, _ = release(tmp_path, "2", ENV)
    if is_deleted:
        shutil.rmtree(former)

    deleted_releases.clean_up(SimpleNamespace(root=root, uses_folder=True, records=tmp_path, dot_haop=root / ".haop"))

    assert ({path.name for path in folder.rglob("*") if path.is_file()}, folder.exists()) == (left, bool(left))
    assert (root / ".env").read_text() == ENV
