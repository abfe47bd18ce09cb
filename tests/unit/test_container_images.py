"""The image of a container, after its name has moved or either is gone."""

from unittest.mock import MagicMock, Mock

import pytest
from docker.errors import NotFound

from haop.clients.docker import definitions, images
from haop.clients.docker.containers import Containers
from haop.core.runtimes.compose import state_volume
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.core.runtimes.compose.stack import ContainerCreator
from haop.errors import HaopError
from haop.model.service import State
from tests.unit.samples.project import project_in


def engine_with(known):
    def inspect_image(reference):
        if reference not in known:
            raise NotFound(reference)
        return {"Id": known[reference]}

    return Containers("shop", None, connect=lambda: Mock(inspect_image=inspect_image))


@pytest.mark.parametrize(("name", "known", "expected", "is_tagged"), [
    ("pg:17", {"pg:17": "old", "old": "old"}, "pg:17", False),
    ("pg:17", {"pg:17": "new", "old": "old"}, "old", False),
    ("pg:17", {"old": "old"}, "pg:17", True),
    ("pg:17@sha256:01", {"old": "old"}, "old", False),
    ("pg:17", {"pg:17": "new"}, None, False),
])  # fmt: skip
def test_only_the_same_image_is_recovered(name, known, expected, is_tagged):
    containers = engine_with(known)

    assert (images.recover(containers, name, "old"), containers.client.tag.called) == (expected, is_tagged)


def test_failed_build_is_not_its_own_cause():
    creator = ContainerCreator(MagicMock(), Mock(), Mock(build=Mock(side_effect=HaopError("failed"))), Mock(), Mock())

    with pytest.raises(HaopError, match="failed") as raised:
        creator._build([], print)

    assert raised.value.__cause__ is None


def test_image_that_is_gone_is_known_by_its_id():
    assert engine_with({}).digest("sha256:01") == "sha256:01"


def test_node_is_observed_although_its_container_or_the_name_of_its_image_cannot_be_restored(tmp_path):
    runtime = ComposeRuntime(project_in(tmp_path), "01")
    runtime.stack = stack = Mock()
    stack.fence.has_just_exited.return_value = False
    stack.containers.inspect.return_value = stack.containers.image_id.return_value = None
    stack.creator.recreate_protected.side_effect = stack.containers.tag.side_effect = HaopError("no space left")

    assert runtime.state("db1").state is State.STOPPED
    assert runtime._image({"Config": {"Image": "haop-adopted-a:1"}, "Image": "old"}).startswith("haop-adopted-a:1@")


def test_state_mirror_is_opened_although_the_command_has_removed_the_name_of_the_image(tmp_path, monkeypatch):
    containers = Mock(has_image=lambda _: False, inspect=lambda _: {"Image": "sha256:01"})
    monkeypatch.setattr(state_volume, "Containers", lambda *_: containers)
    monkeypatch.setattr(state_volume.volume_folder, "open_volume", lambda _containers, _volume, image: tmp_path / image)

    assert state_volume._find(project_in(tmp_path), "id") == tmp_path / "sha256:01" / "id"


def test_placeholder_gets_no_variable_of_the_services(tmp_path, monkeypatch):
    monkeypatch.setattr(
        definitions, "from_inspection", lambda *_: {"config": {"Image": "pg:17", "Env": ["PASSWORD=hidden"]}}
    )
    containers = MagicMock()

    ContainerCreator(project_in(tmp_path), containers, Mock(), Mock(), Mock()).start_placeholders()

    (created,) = containers.client.create_container.call_args_list
    assert "hidden" not in str(created)


def test_kept_definition_is_used_only_while_a_placeholder_exists(tmp_path, monkeypatch):
    definition = {"config": {"Image": "pg:17"}}
    monkeypatch.setattr(definitions, "from_inspection", lambda *_: definition)
    monkeypatch.setattr(definitions, "create", create := Mock())
    containers, project = MagicMock(), project_in(tmp_path)
    project.spec.application.shares_machine = False
    creator = ContainerCreator(project, containers, Mock(), Mock(), Mock())
    creator.start_placeholders()
    assert not creator.recreate_protected("db1")

    containers.client.containers.return_value = [{"Id": "01", "Labels": {}}]

    assert creator.recreate_protected("db1")
    create.assert_called_once_with(containers, "db1", definition, "pg:17")
