"""The adopted volume has the application's files beside the data directory."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from haop.application import mount_limits
from haop.application.adoption_record import AdoptedVolume, AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.application.synced_mounts import SyncedMount
from haop.steps.file_sync import container_mounts, recording, survey
from haop.steps.file_sync.survey import Survey
from haop.steps.follow.project_files import parse_spec
from tests.steps.file_sync.folders import MARKS, Folders, contents, write
from tests.steps.file_sync.sample_config import CONFIG

pytestmark = MARKS


@pytest.mark.parametrize(("before", "after"), [("pgdb", "haop"), ("18/docker", "18/haop")])
def test_uploads_beside_the_data_directory_are_synced_without_any_file_of_the_node(
    tmp_path, monkeypatch, before, after
):
    monkeypatch.setattr(mount_limits, "_docker_root_and_volumes", lambda: ("/docker", []))
    folders = Folders(tmp_path)
    of_node = [f"{before}/NOTE.txt", f"{after}/PG_VERSION", f"{after}.fence", f"{after}.before-2026/base/1"]
    of_node += ["haop.starts", "PG_VERSION", "upgrade/new/base/1", "postgres-17/base/1"]
    write(folders.source / "state", {**dict.fromkeys(of_node, "theirs"), "media/invoice.pdf": "paid"})
    write(folders.follower / "state", own := dict.fromkeys(of_node[1::2], "own"))

    def mounted(folder, _exclude):
        lines = Override(
            project=ComposeProject(name="shop", folder=str(folder), files=()), service="db", file="", copy="", text=""
        )
        taken = AdoptedVolume(volume=f"{folder}/state", mount="/var/lib/postgresql", before=before, after=after)
        record = AdoptionRecord(container="db", id="1", taken=taken, accounts=(), undo=(), override=lines)
        spec = parse_spec(CONFIG.replace("FOLDER", str(folder)).replace("5432", f'5432, volume = "{taken.volume}"'))
        places = [SyncedMount(name=".", location=str(folder)), SyncedMount(name="./state", location=taken.volume)]
        synced = recording.new_record(
            places, [".", "./state"], survey.limits(folder / "ha", spec, record), (), Survey()
        )
        with patch.object(container_mounts, "link_of", lambda _spec: Mock(exclude=())):
            found = container_mounts.for_project(SimpleNamespace(spec=spec, whole=SimpleNamespace(spec=spec)), synced)
        return tuple(replace(each, path=each.location) for each in found)

    with patch("tests.steps.file_sync.folders.mounted", mounted):
        folders.complete()

    assert contents(folders.follower / "state") == {**own, "media/invoice.pdf": "paid"}
