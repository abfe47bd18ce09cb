"""HTTP clients of a drill: one requests the application's read page, and one its write page."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, suppress
from functools import partial
from urllib.parse import urlsplit

from haop.clients.web import WebClient
from haop.drills.ledger import Ledger, Page, WriteTarget
from haop.errors import ConnectionFailed, DeadlineExceeded, NoPrimary
from haop.model.config.drills import PagesSpec
from haop.system import waiting
from haop.system.waiting import wait_until

PACE_SECONDS = 0.02
_SAMPLE_SECONDS = 0.25
_WAIT_SECONDS = 30.0
_TIMEOUT_SECONDS = 10.0
_ERROR_LENGTH = 2000


class Pages:
    """Clients that send one request after another, over a persistent connection."""

    def __init__(self, ledger: Ledger, spec: PagesSpec) -> None:
        self._ledger = ledger
        self._spec = spec
        self._stop = threading.Event()

    def running(self) -> AbstractContextManager[None]:
        """Run the clients while the context is open."""
        jobs: list[Callable[[], None]] = [self._sample_target]
        if self._spec.read:
            jobs.append(partial(self._request, "GET", self._spec.read))
        if self._spec.write:
            jobs.append(partial(self._request, "POST", self._spec.write))
        return waiting.running_threads(jobs, self._stop)

    def require(self) -> None:
        """Wait until the application serves its pages, before the fault.

        Raises:
            NoPrimary: a page did not succeed in time.
        """
        try:
            wait_until(lambda: self.problem() is None, deadline=_WAIT_SECONDS, waiting_for="the application's pages")
        except DeadlineExceeded:
            raise NoPrimary(
                f"drill not started: {self.problem()}", hint="check read_page and write_page under [web] in haop.toml"
            ) from None

    def await_recovery(self) -> None:
        """Wait until the application serves its pages again; if it does not, the report says so."""
        now = time.monotonic()
        with suppress(DeadlineExceeded):
            wait_until(lambda: self.served_since(now), deadline=_WAIT_SECONDS, waiting_for="the application's pages")

    def problem(self) -> str | None:
        """Why the pages cannot be measured: the last answer of a page that has never succeeded."""
        for write, path in ((False, self._spec.read), (True, self._spec.write)):
            pages = [page for page in self._ledger.pages.copy() if page.write is write]
            if path and not any(page.served for page in pages):
                method = "POST" if write else "GET"
                last = pages[-1] if pages else None
                problem = f"HTTP {last.status}" if last and last.status else last.error if last else "no answer yet"
                return f"{method} {self._spec.url}{path}: {problem}"
        return None

    def served_since(self, moment: float) -> bool:
        """Whether each page was served to a request that was sent after that moment."""
        recent = [page for page in self._ledger.pages.copy() if page.served and page.begun > moment]
        wanted = {write for write, path in ((False, self._spec.read), (True, self._spec.write)) if path}
        return wanted <= {page.write for page in recent}

    def _request(self, method: str, path: str) -> None:
        with closing(WebClient(_TIMEOUT_SECONDS, {"Accept": "application/json, text/html"})) as client:
            for _ in self._ticks(PACE_SECONDS):
                begun, status = time.monotonic(), None
                try:
                    status, body = client.request(method, self._url(path))
                    error = "" if status < 400 else body[:_ERROR_LENGTH].decode(errors="replace")
                except ConnectionFailed as failure:
                    error = failure.message
                self._ledger.pages.append(Page(begun, time.monotonic(), method == "POST", status, error))

    def _sample_target(self) -> None:
        """Poll the health page for the address that the application writes to; not every application reports it."""
        with closing(WebClient(_TIMEOUT_SECONDS)) as client:
            for _ in self._ticks(_SAMPLE_SECONDS):
                try:
                    document = json.loads(client.request("GET", self._url(self._spec.health)).body)
                    address = document["details"]["routes"]["default"]["connected_to"]
                except ConnectionFailed, ValueError, KeyError, TypeError, RecursionError:
                    continue
                if isinstance(address, str):
                    self._ledger.write_targets.append(WriteTarget(time.monotonic(), address))

    def _url(self, path: str) -> str:
        parts = urlsplit(self._spec.url)
        return f"{parts.scheme}://{parts.netloc}{path}"

    def _ticks(self, pace: float) -> Iterator[None]:
        while not self._stop.is_set():
            yield
            self._stop.wait(pace)
