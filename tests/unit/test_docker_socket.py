"""Requests to a Docker engine at a socket that is silent or has gone away."""

import gc
import socket

import docker
import pytest

from haop.clients.docker.engine import translate_errors
from haop.errors import HostUnreachable


@pytest.mark.parametrize("state", ["no such file", "refused", "silent"])
def test_engine_that_does_not_answer_is_unreachable(folder, state):
    path = folder / "docker.sock"
    with socket.socket(socket.AF_UNIX) as engine:
        if state != "no such file":
            engine.bind(str(path))
        if state == "silent":
            engine.listen()
        with (
            docker.APIClient(f"unix://{path}", version="1.41", timeout=0.05) as client,
            pytest.raises(HostUnreachable, match="cannot inspect: Docker does not answer"),
            translate_errors("inspect"),
        ):
            client.inspect_container("db1")
    gc.collect()  # The SDK leaves a refused socket to the collector, whose warning must not fail a later test.
