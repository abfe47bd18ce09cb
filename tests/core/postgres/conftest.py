"""A primary and a standby that the tests of one module share, on each runtime."""

from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from tests import support


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime)) as cluster,
    ):
        yield cluster
