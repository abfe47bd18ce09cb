import logging
from contextlib import ExitStack

import pytest

from tests.backup.differential.sides import Pair
from tests.backup.made_up import running_store


@pytest.fixture
def pair(tmp_path, monkeypatch, caplog):
    caplog.set_level(logging.WARNING, "werkzeug")  # The store would log each request.
    with running_store() as store, ExitStack() as stack:
        yield Pair(tmp_path / "of", store, stack, monkeypatch)
