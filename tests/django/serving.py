"""A real application server for a test: gunicorn (WSGI) or uvicorn (ASGI) in a process of its own, real HTTP."""

import http.client
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psycopg

from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests import support

REPOSITORY = Path(__file__).parents[2]


@dataclass(frozen=True)
class Answer:
    """An HTTP response; status 0 if none arrived."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    seconds: float

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """Returns a redirect as the response."""

    def redirect_request(self, *_: Any) -> None:
        """Follow no redirect."""


_OPENER = urllib.request.build_opener(_NoRedirects)


@dataclass
class Browser:
    """An HTTP client that keeps its cookies and follows no redirect."""

    url: str
    cookies: dict[str, str] = field(default_factory=dict)
    timeout: float = 30.0

    def get(self, path: str, **headers: str) -> Answer:
        return self.ask("GET", path, headers)

    def post(self, path: str, **headers: str) -> Answer:
        return self.ask("POST", path, headers)

    def ask(self, method: str, path: str, headers: Mapping[str, str]) -> Answer:
        sent = {key.replace("_", "-"): value for key, value in headers.items()}
        if self.cookies:
            sent["Cookie"] = "; ".join(f"{key}={value}" for key, value in self.cookies.items())
        request = urllib.request.Request(f"{self.url}{path}", headers=sent, method=method)  # noqa: S310 - http
        begun = time.monotonic()
        try:
            try:
                answer = _OPENER.open(request, timeout=self.timeout)
            except urllib.error.HTTPError as error:
                answer = error
            with answer:
                body, status, found = answer.read(), answer.status, answer.headers
        except (OSError, http.client.HTTPException) as error:
            return Answer(0, {}, str(error).encode(), time.monotonic() - begun)
        for cookie in found.get_all("Set-Cookie") or ():
            key, _, value = cookie.partition(";")[0].partition("=")
            if "Max-Age=0" in cookie:
                self.cookies.pop(key, None)
            else:
                self.cookies[key] = value
        return Answer(status, dict(found), body, time.monotonic() - begun)


def urls(cluster: Cluster) -> dict[str, str]:
    """The environment that connects an application on this machine to the cluster."""
    spec, authority = cluster.project.spec, cluster.project.dot_haop / "tls" / "ca.crt"
    hosts = ",".join(str(cluster.runtime.endpoint(node.name)) for node in spec.nodes)
    tls = f"?sslmode=verify-full&sslrootcert={quote(str(authority))}" if authority.exists() else ""
    password = quote(cluster.secrets.database_password, safe="")
    return {"DATABASE_URL": f"postgresql://{spec.owner}:{password}@{hosts}/{spec.database}{tls}"}


@dataclass
class Served:
    """A running application."""

    url: str
    log: Path
    pid: int
    lines: list[str] | None = None  # the log's content after the server has exited

    def browser(self) -> Browser:
        return Browser(self.url)

    def log_lines(self, what: str) -> list[str]:
        lines = self.log.read_text().splitlines() if self.lines is None else self.lines
        return [line for line in lines if what in line]


@contextmanager
def served(
    cluster: Cluster | None,
    *,
    threads: int = 4,
    asgi: bool = False,
    application: str = "tests.django.trial",
    folder: Path = REPOSITORY,
    environment: Mapping[str, str] | None = None,
    databases: Mapping[str, Any] | None = None,
    settings: Mapping[str, Any] | None = None,
    live: str = "/api/health/live",
    python: tuple[str, ...] = (sys.executable,),
) -> Iterator[Served]:
    """Run the application. Its log is printed on failure, and its processes are stopped afterwards."""
    port = support.free_ports(1)
    variables = {
        key: value for key, value in os.environ.items() if not key.startswith(("DATABASE_", "DJANGO_", "REDIS_"))
    }
    variables |= urls(cluster) if cluster else {}
    variables |= {
        "DJANGO_SETTINGS_MODULE": f"{application}.settings",
        "PYTHONPATH": str(REPOSITORY),
        "PYTHONFAULTHANDLER": "1",
        "TRIAL_DATABASES": json.dumps(databases or {}),
        "TRIAL_SETTINGS": json.dumps(settings or {}),
        **(environment or {}),
    }
    kind: tuple[str, ...] = ("uvicorn", f"{application}.asgi:application", "--port", str(port), "--no-access-log")
    if not asgi:
        kind = (
            "gunicorn",
            f"{application}.wsgi",
            "--bind",
            f"127.0.0.1:{port}",
            "--worker-class",
            "gthread",
            "--threads",
            str(threads),
            "--timeout",
            "60",
            "--graceful-timeout",
            "1",
            "--no-control-socket",
        )
    with tempfile.NamedTemporaryFile(prefix="haop-test-site-", suffix=".log") as log:
        process = subprocess.Popen(
            (*python, "-m", *kind),
            cwd=folder,
            env=variables,
            stdout=log,
            stderr=log,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        made = Served(f"http://127.0.0.1:{port}", Path(log.name), process.pid)
        try:
            wait_until(lambda: _answers(made, process, live), deadline=60, waiting_for="the application to answer")
            yield made
        except BaseException:
            print("--- sessions", *(_sessions(cluster) if cluster else ()), sep="\n")
            os.killpg(process.pid, signal.SIGSEGV)  # faulthandler prints each thread's stack
            process.wait(10)
            print("--- application", *made.log.read_text().splitlines()[-150:], sep="\n")
            raise
        finally:
            process.send_signal(signal.SIGTERM)
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
            made.lines = made.log.read_text().splitlines()


def _sessions(cluster: Cluster) -> Iterator[object]:
    """The active sessions of each reachable node, with their wait events."""
    busy = "SELECT backend_type, usename, wait_event, query FROM pg_stat_activity WHERE state IS DISTINCT FROM 'idle'"
    for node in cluster.project.spec.nodes:
        with suppress(HaopError, psycopg.Error):
            yield node.name, support.sql(cluster, node.name, busy)


def _answers(made: Served, process: subprocess.Popen[bytes], path: str) -> bool:
    assert process.poll() is None, f"the application ended: {made.log.read_text()[-3000:]}"
    return made.browser().get(path).status == 200


def await_status(site: Served, expected: str) -> None:
    """Wait until the health endpoint reports that status; it caches its answer for a second."""
    wait_until(
        lambda: site.browser().get("/api/health/").json["status"] == expected,
        deadline=20,
        waiting_for=f"{expected} to be reported",
    )
