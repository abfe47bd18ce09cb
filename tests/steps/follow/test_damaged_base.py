"""A follower whose record of the source's last merged files is damaged."""

import shlex
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from haop.core.project import CONFIG, ENV, toml_text
from haop.core.state.records import pairing
from haop.core.state.records.pairing import BASE_FILES, PEER_FILES, Pairing, Stage
from haop.steps.follow import config_merge, peer_files
from haop.steps.follow.feature import FEATURE
from tests import support

pytestmark = pytest.mark.quick


@pytest.fixture
def project(folder):
    made = support.make_project(folder / "shop").project
    pairing.write(made.records, Pairing(stage=Stage.FOLLOWER, peer="first"))
    BASE_FILES.write(made, {})
    BASE_FILES.path(made).write_bytes(bytes(100))
    return made


def receive(project, config, env):
    """Do what the link and the guard do with new files of the source."""
    peer_files.write(project.records, PEER_FILES, {CONFIG: config, ENV: env})
    config_merge.advance_merge_base(project)


def findings(project):
    return {each.code: each for each in FEATURE.findings(MagicMock(project=project), MagicMock())}


def test_differences_are_named_until_the_record_is_deleted_and_passwords_still_follow(project):
    config = toml_text.with_key(project.config, "cluster", "durability", "sync")
    env = project.text(ENV).replace("DATABASE_PASSWORD=", "DATABASE_PASSWORD=new")
    receive(project, config, env)
    changes = config_merge.pending(project)
    assert changes.names == ["DATABASE_PASSWORD"]
    changes.note_applied(project)
    damaged = findings(project)["record-damaged"]
    assert damaged.message.endswith(": cluster.durability")

    Path(shlex.split(damaged.hint.rpartition(": rm ")[2])[0]).unlink()
    receive(project, config, project.text(ENV))
    assert not findings(project)
    receive(project, toml_text.with_key(config, "postgres.parameters", "work_mem", "9MB"), project.text(ENV))
    assert "postgres.parameters.work_mem" in findings(project)["follower-outdated"].message


def test_record_is_replaced_if_nothing_differs(project):
    receive(project, project.config, project.text(ENV))
    assert BASE_FILES.read(project) == PEER_FILES.read(project)
