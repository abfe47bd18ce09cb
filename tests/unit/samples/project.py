"""A project in a folder."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock


def project_in(folder):
    node = SimpleNamespace(name="db1")
    return SimpleNamespace(
        state_directory=None, records=folder, spec=MagicMock(nodes=[node], layout=Mock(data="/data"))
    )
