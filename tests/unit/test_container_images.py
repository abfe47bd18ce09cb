"""The image of a container, after its name has moved or either is gone."""

from unittest.mock import MagicMock, Mock

import pytest
from docker.errors import NotFound

from haop.docker import images
from haop.docker.containers import Containers
from haop.errors import HaopError
from haop.runtimes.compose.stack import ContainerCreator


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
