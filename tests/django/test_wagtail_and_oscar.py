"""Wagtail and Oscar with the kit, behind gunicorn: every kind of page answers while the primary is replaced."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from haop.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.django.conftest import restore_health
from tests.django.packaged import OSCAR, WAGTAIL, Installed, Packaged, install
from tests.django.serving import Answer, Browser, Served, served

_NUMBERS = itertools.count(1)


@dataclass
class Tally:
    """The unexpected responses, the number of expected ones, and the names that were saved."""

    wrong: list[tuple[str, int, bytes]] = field(default_factory=list)
    right: int = 0
    saved: list[str] = field(default_factory=list)

    def note(self, path: str, answer: Answer, *allowed: int) -> None:
        if answer.status in allowed:
            self.right += 1
        else:
            self.wrong.append((path, answer.status, answer.body[-500:]))


def editor(site: Served, installed: Installed) -> Browser:
    return Browser(site.url, {"sessionid": installed.facts["session"]})


@contextmanager
def visited(site: Served, installed: Installed) -> Iterator[Tally]:
    """Request every page in turn, logged in and anonymously, and post the form; each at least once."""
    seen, until, what = Tally(), threading.Event(), installed.what

    def read(browser: Browser, paths: tuple[str, ...]) -> None:
        while not until.is_set():
            for path in paths:
                seen.note(path, browser.get(path), 200)

    def write() -> None:
        while not until.wait(0.05):
            name = f"name {next(_NUMBERS)}"
            for path in installed.pages(*what.writing):
                seen.note(path, editor(site, installed).get(path), 200, 503)
            answer = editor(site, installed).send(what.form[0], {"name": name, **what.more})
            seen.note(what.form[0], answer, 302, 503)
            seen.saved += [name] if answer.status == 302 else []

    jobs: list[tuple[Callable[..., None], tuple[Any, ...]]] = [
        (read, (site.browser(), installed.pages(*what.anonymous))),
        (read, (editor(site, installed), installed.pages(*what.logged_in))),
        (write, ()),
    ]
    threads = [threading.Thread(target=job, args=args) for job, args in jobs]
    for thread in threads:
        thread.start()
    try:
        yield seen
    finally:
        until.set()
        for thread in threads:
            thread.join()


def await_saved_names(seen: Tally, more: int) -> None:
    wanted = len(seen.saved) + more
    wait_until(lambda: seen.wrong or len(seen.saved) >= wanted, deadline=60, waiting_for="names to be saved")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("what", [WAGTAIL, OSCAR], ids=lambda what: what.name)
@pytest.mark.sampled(cases="wagtail")
def test_wagtail_and_oscar_answer_during_failover(shop: Cluster, folder: Path, what: Packaged) -> None:
    installed = install(what, shop, folder)
    with served(shop, application="shopsite", folder=installed.folder, environment=installed.environment) as site:
        for path in installed.pages(*what.logged_in, *what.writing):  # a user's first request may create a basket
            assert editor(site, installed).get(path).status == 200
        for fault in ("kill", "stop", "pause"):
            restore_health(shop)
            with visited(site, installed) as seen:
                await_saved_names(seen, 1)
                getattr(shop.runtime, fault)(support.primary_of(shop))
                time.sleep(0.5)  # do not count a form that was posted before the fault
                await_saved_names(seen, 3)
            assert seen.wrong == [], fault
            assert seen.right > len(what.anonymous) + len(what.logged_in)
            kept = support.sql(shop, support.primary_of(shop), f"SELECT name FROM {what.form[1]}", database="shop")
            assert set(seen.saved) <= {name for (name,) in kept}
