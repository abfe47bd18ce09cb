"""Requests to a Docker engine at a socket, also to one that is silent or has gone away."""

import gc
import socket
import warnings
from concurrent.futures import ThreadPoolExecutor

import docker
import pytest

from haop.clients.docker.engine import _mend_sdk, translate_errors
from haop.clients.docker.socket_client import SocketClient
from haop.errors import HaopError, HostUnreachable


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


LISTING = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n[\r\n1\r\n]\r\n0\r\n\r\n"


@pytest.fixture
def listener(folder):
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(folder / "docker.sock"))
        listening.listen()
        listening.settimeout(10)
        yield listening


def client_of(listener, seconds=10):
    path = listener.getsockname()
    return SocketClient(path, base_url=f"unix://{path}", version="1.41", timeout=seconds)


def answer(listener, response):
    """Returns the first line of the request."""
    with listener.accept()[0] as connection:
        request = connection.recv(65536)
        connection.sendall(response)
    return request.splitlines()[0]


def test_query_with_a_cut_answer_is_repeated_alike_by_the_sdk(listener):
    with ThreadPoolExecutor(1) as pool, client_of(listener) as client:
        listed = pool.submit(client.containers, all=True, filters={"label": ["a=b c/ñ"]})
        assert answer(listener, LISTING[:-11]) == answer(listener, LISTING)
        assert listed.result() == []


def test_query_needs_no_session_of_requests_and_keeps_the_error_of_docker(listener, monkeypatch):
    with ThreadPoolExecutor(1) as pool, client_of(listener) as client:
        monkeypatch.setattr(client, "request", None)
        found = pool.submit(client.inspect_container, "db1")
        answer(listener, b'HTTP/1.1 404 Not Found\r\n\r\n{"message": "No such container"}')
        with pytest.raises(HaopError, match="cannot inspect: No such container"), translate_errors("inspect"):
            found.result()


def test_silent_engine_is_asked_once(listener, monkeypatch):
    with client_of(listener, seconds=0.05) as client:
        monkeypatch.setattr(client, "request", None)
        with pytest.raises(HostUnreachable), translate_errors("inspect"):
            client.inspect_container("db1")
