"""The health endpoint: its schema, its deadline, what anonymous clients see, and malformed requests."""

import http.client
import json
import select
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import jsonschema
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as some

from haop.core.cluster import Cluster
from haop.core.engines.base import ignore_event
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import REQUIRED
from tests.django.conftest import restore_health
from tests.django.serving import REPOSITORY, Served, await_status, served

WORD = {"enum": ["connected", "disconnected"]}
SERVER = {
    "type": "object",
    "additionalProperties": False,
    "required": ["host", "role", "name", "timeline", "position", "lag_bytes", "lag_seconds", "latency_ms", "error"],
    "properties": {
        "host": {"type": "string"},
        "role": {"enum": ["primary", "standby", "unknown"]},
        "name": {"type": ["string", "null"]},
        "timeline": {"type": ["integer", "null"], "minimum": 1},
        "position": {"type": ["integer", "null"]},
        "lag_bytes": {"type": ["integer", "null"], "minimum": 0},
        "lag_seconds": {"type": ["number", "null"], "minimum": 0},
        "latency_ms": {"type": ["number", "null"], "minimum": 0},
        "error": {"type": ["string", "null"]},
        "started_at": {"type": ["string", "null"]},
        "full": {"type": "boolean"},
    },
}
ROUTE = {
    "type": "object",
    "additionalProperties": False,
    "required": ["connected_to", "down_for_seconds", "shunned"],
    "properties": {
        "connected_to": {"type": ["string", "null"]},
        "down_for_seconds": {"type": ["number", "null"]},
        "shunned": {"type": "array", "items": {"type": "string"}},
    },
}
SCHEMA = {
    "type": "object",
    "additionalProperties": False,
    "required": ["status", "databases"],
    "properties": {
        "status": {"enum": ["healthy", "degraded", "unavailable"]},
        "databases": {
            "type": "object",
            "additionalProperties": False,
            "required": ["default", "replica"],
            "properties": {"default": WORD, "replica": WORD},
        },
        "redis": WORD,
        "details": {
            "type": "object",
            "additionalProperties": False,
            "required": ["servers", "routes"],
            "properties": {
                "servers": {"type": "array", "items": SERVER},
                "routes": {"type": "object", "additionalProperties": ROUTE},
            },
        },
    },
}
CODES = {"healthy": 200, "degraded": 200, "unavailable": 503}


@pytest.fixture(scope="module")
def open_site(unguarded: Cluster) -> Iterator[Served]:
    """A site that shows details to every client."""
    with served(unguarded, settings={"HAOP_HEALTH_DETAILS": True}) as site:
        yield site


@pytest.fixture(scope="module")
def closed_site(unguarded: Cluster) -> Iterator[Served]:
    """A site with the default: no details."""
    with served(unguarded) as site:
        yield site


def test_health_document_fits_its_schema_in_every_state(plain: Cluster, open_site: Served, closed_site: Served) -> None:
    primary, standby = support.primary_of(plain), support.standby_of(plain)

    def assert_health(expected: str, default: str, replica: str) -> None:
        for site in (open_site, closed_site):
            await_status(site, expected)
            found = site.browser().get("/api/health/")
            jsonschema.validate(found.json, SCHEMA)
            assert found.status == CODES[expected]
            assert found.json["databases"] == {"default": default, "replica": replica}
            assert ("details" in found.json) == (site is open_site)
            assert found.headers["Cache-Control"].startswith("max-age=0")

    assert_health("healthy", "connected", "connected")
    servers = {server["name"]: server for server in open_site.browser().get("/api/health/").json["details"]["servers"]}
    assert {name: server["role"] for name, server in servers.items()} == {primary: "primary", standby: "standby"}
    assert servers[standby]["timeline"] is None, "needs pg_read_all_stats"
    assert servers[standby]["lag_seconds"] is not None
    plain.runtime.kill(standby)
    assert_health("degraded", "connected", "disconnected")
    plain.runtime.kill(primary)
    assert_health("unavailable", "disconnected", "disconnected")
    restore_health(plain)
    assert_health("healthy", "connected", "connected")
    plain.runtime.kill(support.primary_of(plain))
    assert_health("degraded", "disconnected", "connected")


def test_standby_timeline_comes_from_the_wal_receiver(plain: Cluster, open_site: Served) -> None:
    """Its control file lags behind a promotion."""
    support.sql(plain, support.primary_of(plain), "GRANT pg_read_all_stats TO shop")
    try:
        plain.runtime.kill(support.primary_of(plain))
        plain.engine.failover(None).run(NO_PROGRESS, ignore_event)
        restore_health(plain)

        def timelines() -> set[int | None]:
            servers = open_site.browser().get("/api/health/").json["details"]["servers"]
            return {server.get("timeline") for server in servers}

        wait_until(lambda: len(timelines()) == 1, deadline=30, waiting_for="both to be on one timeline")
        assert None not in timelines()
    finally:
        support.sql(plain, support.primary_of(plain), "REVOKE pg_read_all_stats FROM shop")


def test_health_answers_while_a_server_hangs(plain: Cluster, open_site: Served) -> None:
    """Also with concurrent requests: they share one check."""
    plain.runtime.pause(support.primary_of(plain))
    time.sleep(1.1)  # the result is cached for a second
    begun = time.monotonic()
    with ThreadPoolExecutor(20) as threads:
        answers = list(threads.map(lambda _: open_site.browser().get("/api/health/"), range(20)))
    assert time.monotonic() - begun < 20, "the requests did not wait for the server one after the other"
    assert {(answer.status, answer.json["status"]) for answer in answers} == {(200, "degraded")}
    unknown = [server for server in answers[0].json["details"]["servers"] if server["role"] == "unknown"]
    assert len(unknown) == 1
    assert unknown[0]["error"]
    checks = {json.dumps(answer.json["details"]["servers"]) for answer in answers}  # they differ in a latency
    assert len(checks) <= len(answers) / 2
    assert open_site.browser().get("/api/health/live").json == {"status": "alive"}


def test_liveness_probe_asks_no_server() -> None:
    """So a server that hangs cannot delay it."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"postgresql://shop:unused@127.0.0.1:{silent.getsockname()[1]}/shop"
        with served(None, environment={"DATABASE_URL": url}) as site:
            assert site.browser().get("/api/health/live").json == {"status": "alive"}
            assert not select.select([silent], [], [], 0)[0], "no connection has arrived"
            assert site.browser().get("/api/health/ready").status == 503
            assert select.select([silent], [], [], 30)[0], "the readiness probe does ask"


def test_health_hides_details_by_default(plain: Cluster, closed_site: Served) -> None:
    secrets = plain.secrets
    ports = [str(node.port) for node in plain.project.spec.nodes]
    words = ["127.0.0.1", "db1", "db2", "shop", *ports, secrets.database_password, "psycopg", "Traceback"]
    paths = ("", "live", "ready", "metrics", "?details=1", "?debug=true", "metrics?details=1")

    def answers() -> list[str]:
        texts = []
        for path in paths:
            answer = closed_site.browser().get(
                f"/api/health/{path}", X_Forwarded_For="127.0.0.1", Authorization="Bearer x"
            )
            texts.append(answer.body.decode() + json.dumps(dict(answer.headers)))
        return texts

    seen = answers()
    plain.runtime.kill(support.primary_of(plain))
    time.sleep(1.1)  # the result is cached for a second
    seen += answers()
    plain.runtime.kill(support.standby_of(plain) if plain.engine.observe().standbys else "db2")
    time.sleep(1.1)
    seen += answers()
    assert "unavailable" in "".join(seen)
    for word in words:
        assert not [text for text in seen if word in text], word


def test_health_details_contain_no_password(plain: Cluster, open_site: Served) -> None:
    body = open_site.browser().get("/api/health/").body + open_site.browser().get("/api/health/metrics").body
    assert plain.secrets.database_password.encode() not in body
    assert b"haop_server_role" in body


def test_health_details_can_depend_on_the_request(plain: Cluster) -> None:
    with served(plain, settings={"HAOP_HEALTH_DETAILS": "tests.django.trial.views.may_see"}) as site:
        assert "details" not in site.browser().get("/api/health/").json
        assert "details" in site.browser().get("/api/health/", X_Operator="yes").json


HOSTILE = some.text(some.characters(min_codepoint=1, max_codepoint=255), max_size=40)
TOKENS = some.text("abcdefghijklmnopqrstuvwxyzABCXYZ0123456789-", min_size=1, max_size=12)


@settings(max_examples=300, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    method=some.sampled_from(["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE"]) | TOKENS,
    path=some.sampled_from(["", "live", "ready", "metrics", "live/", "../", "%00", "%ff"]) | HOSTILE,
    query=HOSTILE,
    headers=some.dictionaries(
        TOKENS | some.sampled_from(["Cookie", "Accept", "Host", "Content-Type", "X-Forwarded-Host", "Authorization"]),
        HOSTILE,
        max_size=4,
    ),
    body=some.binary(max_size=60),
)
def test_fuzzed_request_causes_no_500(  # noqa: PLR0917 - hypothesis gives them by name
    closed_site: Served, method: str, path: str, query: str, headers: dict[str, str], body: bytes
) -> None:
    """A fuzz of the endpoint: any method, path, header and body; no answer is a 500, and no process ends."""
    place = urlsplit(closed_site.url)
    lines = [f"{method} /api/health/{_plain(path)}?{_plain(query)} HTTP/1.1", f"Host: {place.netloc}"]
    lines += [
        f"{key}: {_plain(value)}" for key, value in headers.items() if key.lower() not in {"host", "content-length"}
    ]
    lines += [f"Content-Length: {len(body)}", "Connection: close", "", ""]
    with socket.create_connection((place.hostname or "", place.port or 0), timeout=20) as link:
        link.sendall("\r\n".join(lines).encode("latin-1") + body)
        answer = http.client.HTTPResponse(link, method=method)
        try:
            answer.begin()
        except http.client.HTTPException, ConnectionResetError:  # not even HTTP: closed without an answer
            return
        with answer:
            assert answer.status != 500, answer.read()


def _plain(text: str) -> str:
    """The text without the characters that a request line cannot contain."""
    return "".join(c for c in text if c not in "\r\n\t \0")


@contextmanager
def redis_server(folder: Path) -> Iterator[tuple[str, subprocess.Popen[bytes]]]:
    if not (program := shutil.which("redis-server")):
        (pytest.fail if "redis" in REQUIRED else pytest.skip)("redis-server is not on this machine")
    port = support.free_ports(1)
    argv = (program, "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", str(folder))
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL) as process:
        try:
            yield f"redis://127.0.0.1:{port}/0", process
        finally:
            process.kill()


def test_first_answer_does_not_count_a_slow_import_of_the_client_as_an_outage(plain: Cluster, folder: Path) -> None:
    (folder / "sitecustomize.py").write_text(
        "import sys, time\n"
        "sys.addaudithook(lambda event, values: event == 'import' and values[0] == 'redis.client' and time.sleep(3))"
    )
    slow = {"PYTHONPATH": f"{REPOSITORY}:{folder}"}
    with redis_server(folder) as (url, _), served(plain, environment={"REDIS_URL": url, **slow}) as site:
        assert site.browser().get("/api/health/").json["redis"] == "connected"


def test_redis_outage_only_degrades_health(plain: Cluster, folder: Path) -> None:
    with redis_server(folder) as (url, process), served(plain, environment={"REDIS_URL": url}) as site:
        browser = site.browser()
        await_status(site, "healthy")
        assert browser.get("/api/health/").json["redis"] == "connected"
        process.kill()
        process.wait()
        await_status(site, "degraded")
        found = browser.get("/api/health/").json
        jsonschema.validate(found, SCHEMA)
        assert found["redis"] == "disconnected"
        assert browser.get("/").status == 200
        assert browser.post("/add").status == 200
