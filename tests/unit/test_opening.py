"""Which cluster a folder stands for, and which configuration and records it gets. No server runs."""

import shutil
from functools import partial

import pytest

from haop.core.cluster import command_lock
from haop.core.operations import desired_configuration
from haop.core.operations.init import write_project
from haop.core.project import (
    CONFIG,
    ENV,
    Edit,
    applied,
    config_file,
    data_version,
    env_file,
    load,
    load_folder,
    loading,
    migration,
    moved,
    project_folder,
    toml_text,
)
from haop.core.state import directory
from haop.core.state.record import Damaged
from haop.core.state.records import pairing
from haop.core.state.records.directory import CLUSTER_NAME
from haop.core.state.records.move import Departure
from haop.core.state.records.pairing import PEER_FILES, Pairing, Stage
from haop.errors import Refused
from haop.guard.lifetime import Lifetime

TOML = """[cluster]
name = "{name}"
postgres = 18
runtime = "compose"
[database]
name = "app"
owner = "app"
[redis]
enabled = false
[[nodes]]
name = "db1"
port = 5432
[[nodes]]
name = "db2"
port = 5433
"""
ROLES = ("REPLICATION", "REWIND", "MONITOR")
SECRETS = "".join(f"{each}_USER={each.lower()}\n" for each in ROLES) + "".join(
    f"{each}_PASSWORD=first\n" for each in (*ROLES, "POSTGRES", "DATABASE")
)


def files(name, identity):
    return {CONFIG: TOML.format(name=name), ENV: f"{SECRETS}CLUSTER_ID={identity}\n"}


@pytest.fixture
def started(folder, monkeypatch):
    """Makes the folder and the home of a Compose cluster that has run."""
    monkeypatch.setattr(directory, "ROOT", folder / "homes")

    def start(name, more=""):
        texts = files(name, f"id-{name}")
        project = write_project(folder / name, {**texts, CONFIG: texts[CONFIG] + more})
        applied.stage(project, dict)
        applied.publish(project.state_directory / "applied" / "project", applied.read_staged(project), private=True)
        (project.state_directory / "name").write_text(name)
        migration.migrate_if_needed(project, project.root)
        (project.state_directory / "guard" / "lock").touch()
        return project.root

    return start


def change(root, table, key, value):
    (root / CONFIG).write_text(toml_text.with_key((root / CONFIG).read_text(), table, key, value))


def overwrite(root, texts):
    for name, text in texts.items():
        (root / name).write_text(text)


def test_only_the_keys_of_commands_count_before_they_are_applied(started):
    root = started("shop")
    change(root, "cluster", "durability", "sync")
    change(root, "objectives", "write_recovery", "42s")
    project = load(root)
    assert (project.spec.durability, project.spec.objectives.write_recovery_seconds) == ("async", 42)
    assert desired_configuration.read(project).changes == {"cluster.durability": 'set to "sync"'}


def test_guard_is_outdated_if_another_configuration_is_applied_while_it_starts(started):
    root = started("shop")
    loaded = loading.load_for_guard(load(root).state_directory)
    assert not Lifetime(loaded, None, print).is_outdated()
    applied.publish(loaded.applied.parent, {CONFIG: f"{loaded.config}# edited".encode()}, private=True)
    assert Lifetime(loaded, None, print).is_outdated()


def test_changes_show_no_secret(started):
    root = started("shop")
    change(root, "postgres.parameters", "app.key", "hidden")
    (root / ENV).write_text(env_file.with_values((root / ENV).read_text(), {"DATABASE_PASSWORD": "second"}))
    assert desired_configuration.read(load(root)).changes == {
        "postgres.parameters.app.key": "added",
        "DATABASE_PASSWORD": "changed",
    }


def test_cluster_is_found_after_git_clean(started):
    root = started("shop")
    (root / ENV).unlink()
    shutil.rmtree(root / ".haop")
    assert load(root).secrets().cluster_id == "id-shop"
    assert [each.name for each in root.iterdir()] == [CONFIG]


def test_files_of_another_cluster_do_not_lead_to_it(started):
    started("live")
    overwrite(root := started("staging"), files("live", "id-live"))
    assert load(root).spec.name == "staging"
    with pytest.raises(Refused, match="former name staging"):
        desired_configuration.read(load(root))


def test_new_project_in_the_place_of_a_deleted_one_is_another_cluster(started):
    shutil.rmtree(root := started("shop"))
    write_project(root, files("shop", "new"))
    assert (load(root).is_applied, load(root).secrets().cluster_id) == (False, "new")


def test_copy_with_another_name_does_not_act_on_the_original(started, folder):
    copy = shutil.copytree(started("shop"), folder / "copy", symlinks=True)
    change(copy, "cluster", "name", "staging")
    with pytest.raises(Refused, match="former name shop"):
        load(copy)
    overwrite(copy, files("staging", "new"))
    assert not load(copy).is_applied


@pytest.mark.parametrize("knows_folder", [True, False])
def test_follower_ignores_the_files_of_its_source(started, knows_folder):
    project, theirs = load(started("second", "[follow]\n")), files("first", "id-first")
    pairing.write(project.records, Pairing(stage=Stage.FOLLOWER, peer="first"))
    PEER_FILES.write(project, theirs)
    if not knows_folder:
        project_folder.write(project, None)
    overwrite(project.root, theirs)
    wanted = desired_configuration.read(load(project.root))
    assert (wanted.project.spec.name, wanted.project.spec.follows, wanted.changes) == ("second", True, {})
    assert [each.code for each in wanted.overruled] == ["folder-overruled"]


def test_older_folder_undoes_no_relation_and_no_upgrade(started):
    project = load(started("shop", "[follow]\nport = 5441\n"))
    pairing.write(project.records, Pairing(stage=Stage.SOURCE, peer="second"))
    data_version.write(project)
    overwrite(project.root, files("shop", "older"))
    change(project.root, "cluster", "postgres", 17)
    wanted = desired_configuration.read(load(project.root))
    assert (wanted.project.spec, wanted.changes, len(wanted.overruled)) == (project.spec, {}, 3)
    assert desired_configuration.read(load(project.root), has_data=False).project.spec.postgres == 17


def test_own_edit_neither_applies_nor_drops_an_edit_of_the_user(started):
    root = started("shop")
    change(root, "cluster", "durability", "sync")
    edit = Edit(CONFIG, partial(toml_text.with_key, table="cluster", key="postgres", value=17))
    config_file.save_edits(project := loading.with_edits(load(root), edit))
    found = [(each.spec.postgres, each.spec.durability) for each in (project, load_folder(root))]
    assert found == [(17, "async"), (17, "sync")]


def test_records_of_a_backup_are_set_aside(started):
    project = load(started("shop"))
    (project.dot_haop / "guard").unlink()
    (project.dot_haop / "guard").mkdir()
    (project.dot_haop / "guard" / "pause.json").write_text("{}")
    (project.dot_haop / "moved.json").write_text('{"to": "/hosts", "primary": "db1", "last": "0/1"}')
    migration.migrate_if_needed(project)
    assert ((project.records / "guard" / "pause.json").exists(), moved.departure(project)) == (False, None)
    assert len([*project.dot_haop.glob("stale-*/guard/pause.json")]) == 1


@pytest.mark.parametrize("replacing", [False, True])
def test_command_takes_its_locks_in_a_folder_from_another_machine(started, replacing):
    root = started("shop")
    shutil.rmtree(directory.ROOT)
    with command_lock.held(project := load(root), None, "up", replacing=replacing):
        assert directory.linked_from(project.dot_haop) is None


def test_older_copy_does_not_hide_the_move_that_0_3_0_has_recorded(started, folder):
    project = load(started("shop"))
    project_folder.write(project, None)
    (project.records / "gathered").unlink()
    copy = shutil.copytree(project.root, folder / "copy", symlinks=True)
    moved.set_departure(project, departure := Departure("/hosts", "db1", "0/1"))
    migration.migrate_if_needed(load(copy))
    migration.migrate_if_needed(project, project.root)
    shutil.rmtree(project.dot_haop)
    assert moved.departure(load(copy)) == moved.departure(load(project.root)) == departure


def test_damaged_name_of_the_cluster_is_not_taken_for_a_former_name(started):
    project = load(started("shop"))
    CLUSTER_NAME.write(project, "\0\0")
    with pytest.raises(Damaged, match="name is damaged") as raised:
        load_folder(project.root)
    CLUSTER_NAME.write(project, raised.value.hint.split()[-1])
    assert load_folder(project.root).spec.name == "shop"
