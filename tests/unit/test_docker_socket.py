"""A request to a Docker engine that has gone away."""

import gc
import socket
import warnings

import docker
import pytest

from haop.docker.engine import _mend_sdk, translate_errors
from haop.errors import HostUnreachable


@pytest.mark.parametrize("socket_file", [True, False], ids=["refused", "no such file"])
def test_failed_connection_leaves_no_open_socket(folder, socket_file):
    """The garbage collector would warn of it at any later time, also between two tests."""
    _mend_sdk()  # as `connect` does
    path = folder / "docker.sock"
    if socket_file:
        with socket.socket(socket.AF_UNIX) as dead:
            dead.bind(str(path))
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        with pytest.raises(HostUnreachable), translate_errors("ping"):
            docker.APIClient(f"unix://{path}", version="1.41").ping()
        gc.collect()
    assert [str(each.message) for each in caught] == []
