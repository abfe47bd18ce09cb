"""Queries an application's health endpoint, and compares the answer with the state of the cluster."""

import json
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Any

from haop.diagnostics.check.results import Check, Outcome
from haop.errors import ConnectionFailed
from haop.model.status import ClusterStatus, Reachable

ANSWER_SECONDS = 5.0
_MAX_BYTES = 1_000_000
_HINT = "the path is often /api/health/"

CHECK, NODE = "application", "web"
CONNECTED, DISCONNECTED = "connected", "disconnected"
_STATES = ("healthy", "degraded", "unavailable")
_MISMATCH_HINT = (
    "do not restart anything yet: see haop status, the application's log, and its health endpoint with details"
)
_PINNED = "restart the application, and use the connection string that haop dsn prints"


def check(url: str, status: ClusterStatus) -> Check:
    """Compare the endpoint's answer with the cluster. Takes at most 5 seconds, even if the answer never ends.

    Args:
        url: the health endpoint, http or https.
        status: the cluster, as just observed.
    """
    if not status.primary:
        return not_compared("the cluster now has no primary, or two", hint="haop status")
    started, answer = time.monotonic(), _Answer(url)
    answer.thread.start()
    answer.thread.join(ANSWER_SECONDS)
    if answer.thread.is_alive():  # the socket's timeout does not help against a slow answer: it restarts with each byte
        return not_compared(f"{url}: no answer within {ANSWER_SECONDS:g} s", hint="check whether the application hangs")
    if answer.problem:
        return not_compared(f"{url}: {answer.problem}", hint="check that the application is running")
    try:
        document = json.loads(answer.body)
    except ValueError, RecursionError:
        return not_compared(f"{url}: the answer is not JSON", hint=_HINT)
    return judge(document, status, time.monotonic() - started)


class _Answer:
    """An HTTP request in its own thread, so that the caller can abandon it."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.body = b""
        self.problem: str | None = None
        self.thread = threading.Thread(target=self._request, daemon=True)

    def _request(self) -> None:
        """Read the body, also that of an error: "unavailable" has the status 503."""
        from haop.clients.web import WebClient  # noqa: PLC0415 - most checks have no application to ask

        try:
            with closing(WebClient(ANSWER_SECONDS, {"Accept": "application/json"})) as client:
                self.body = client.request("GET", self.url, redirects=10, most_bytes=_MAX_BYTES).body
        except ConnectionFailed as error:
            self.problem = _line(error.message)


def _line(problem: object) -> str:
    """The message in one line, without control characters: it may quote an answer that is not HTTP."""
    printable = "".join(letter if letter.isprintable() else " " for letter in str(problem))
    return " ".join(printable.split()) or type(problem).__name__


def judge(answer: object, status: ClusterStatus, seconds: float) -> Check:
    """Compare the answer of the health endpoint with the cluster.

    Args:
        answer: the parsed JSON.
        status: the observed cluster, which has one primary.
        seconds: how long the answer took.
    """
    if not isinstance(answer, Mapping) or (databases := _databases(answer)) is None:
        return not_compared("the answer is not a database health report", hint="the path is often /api/health/")
    pinned = [*_pinned(answer, status)]
    differences = [*_differences(answer, databases, status), *pinned] or [*_overall_differences(answer, status)]
    evidence = f"it reports {answer['status']}"
    if differences:
        evidence, hint = f"{evidence}: {'; '.join(differences)}", _PINNED if pinned else _MISMATCH_HINT
        return Check(check=CHECK, node=NODE, outcome=Outcome.DIFFERENT, evidence=evidence, seconds=seconds, hint=hint)
    states = ", ".join(f"{name} {state}" for name, state in {**databases, **_others(answer)}.items())
    evidence = f"{evidence}, which is correct: {states}"
    return Check(check=CHECK, node=NODE, outcome=Outcome.OK, evidence=evidence, seconds=seconds)


def not_compared(reason: str, hint: str | None = None) -> Check:
    """A check that could not compare anything, with the reason."""
    return Check(check=CHECK, node=NODE, outcome=Outcome.NOT_COMPARED, evidence=reason, hint=hint)


def _databases(answer: Mapping[str, Any]) -> Mapping[str, str] | None:
    """The state of each database; None if the answer has another format, or control characters."""
    databases = answer.get("databases")
    if not isinstance(databases, Mapping) or "default" not in databases or answer.get("status") not in _STATES:
        return None
    texts = [*databases, *databases.values()]
    return databases if all(isinstance(text, str) and text.isprintable() for text in texts) else None


def _others(answer: Mapping[str, Any]) -> Mapping[str, str]:
    """The state of the application's other connections, for example to a cache."""
    states = (CONNECTED, DISCONNECTED)
    return {name: state for name, state in answer.items() if name.isidentifier() and state in states}


def _differences(answer: Mapping[str, Any], databases: Mapping[str, str], status: ClusterStatus) -> Iterator[str]:
    primary, standbys = status.primary, [node.name for node in status.standbys]
    assert primary, "the caller has checked for one"
    if databases["default"] != CONNECTED:
        yield f"it cannot write, but {primary.name} is primary"
    replica = databases.get("replica")  # an application that never reads from a standby names none
    if replica and (replica == CONNECTED) != bool(standbys):
        actual = f"{' and '.join(standbys)} can" if standbys else "no standby can"
        yield f"its replica is {replica}, but {actual} answer"
    yield from (f"it cannot connect to {name}" for name, state in _others(answer).items() if state == DISCONNECTED)
    servers = _nested(answer, "details", "servers")
    if isinstance(servers, list):
        for server in servers:
            yield from _role(server, status)


def _pinned(answer: Mapping[str, Any], status: ClusterStatus) -> Iterator[str]:
    address, primary = _nested(answer, "details", "routes", "default", "connected_to"), status.primary
    node = _node(address, status) if isinstance(address, str) else None
    if node and primary and node.name != primary.name:
        yield f"it writes over a connection to {node.name}, but {primary.name} is primary (25006)"


def _overall_differences(answer: Mapping[str, Any], status: ClusterStatus) -> Iterator[str]:
    """A wrong overall status, if the state of each database is correct."""
    assert status.primary
    match answer["status"]:
        case "unavailable":
            yield f"{status.primary.name} is primary and answers"
        case "healthy" if not status.standbys:
            yield "no standby answers"


def _role(server: object, status: ClusterStatus) -> Iterator[str]:
    host, role = (_nested(server, key) for key in ("host", "role"))
    node = _node(host, status) if isinstance(host, str) else None
    actual, other = ("primary", "standby") if node in status.primaries else ("standby", "primary")
    if node and role == "unknown":
        yield f"it gets no answer from {node.name}, which answers haop"
    elif node and role == other:
        yield f"it reports {node.name} as {other}, but {node.name} is {actual}"


def _node(address: str, status: ClusterStatus) -> Reachable | None:
    """The node with that host and port, as seen from this machine or from inside the stack."""
    host = address.rpartition(":")[0]
    reachable = (node for node in status.nodes if isinstance(node, Reachable))
    return next((node for node in reachable if address == str(node.endpoint) or host == node.name), None)


def _nested(value: object, *keys: str) -> Any:
    for key in keys:
        if not isinstance(value, Mapping):
            return None
        value = value.get(key)
    return value
