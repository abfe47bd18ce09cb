"""An outage is told as one, and nothing else is: faults of the application, of its settings, of its middleware."""

import json
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from haop.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.django.conftest import make_whole
from tests.django.serving import served
from tests.django.test_contract import python
from tests.django.test_rules import replay_paused

KIT = "haop.django.HealthCheckMiddleware"
SESSIONS: dict[str, Any] = {
    "INSTALLED_APPS": [
        "django.contrib.contenttypes",
        "django.contrib.auth",
        "django.contrib.sessions",
        "haop.django",
        "tests.django.trial",
    ],
    "MIDDLEWARE": [
        KIT,
        "django.middleware.security.SecurityMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
}
STRICT: dict[str, Any] = {
    **SESSIONS,
    "MIDDLEWARE": [*SESSIONS["MIDDLEWARE"], "django.contrib.auth.middleware.LoginRequiredMiddleware"],
    "SECURE_SSL_REDIRECT": True,
}


@pytest.mark.parametrize("path", ["/closed-cursor", "/write-on-replica", "/write-where-only-reads-go"])
def test_a_fault_of_the_application_is_an_error_page(plain: Cluster, path: str) -> None:
    with served(plain) as site:
        assert site.browser().get(path).status == 500
        assert site.said(f"Internal Server Error: {path}")
        assert site.browser().get("/").status == 200


@pytest.mark.parametrize("wrong", [{"PASSWORD": "wrong"}, {"NAME": "nonsense"}, {"USER": "nobody"}])
def test_wrong_settings_are_told_once_and_are_no_outage(plain: Cluster, wrong: Mapping[str, str]) -> None:
    with served(plain, databases=wrong) as site:
        for _ in range(5):
            assert site.browser().get("/").status == 500
            assert site.browser().get("/api/health/").status == 503
        assert len(site.said("database 'default' refuses connections: ")) == 1
        assert len(site.said(" ERROR database 'default' refuses")) == 1
        assert site.said("is unavailable") == []


def test_health_is_asked_for_without_a_login_https_or_a_transaction(plain: Cluster) -> None:
    """Else an outage restarts every container of the application."""
    with served(plain, databases={"ATOMIC_REQUESTS": True}, settings=STRICT) as site:
        assert site.browser().get("/").status == 301
        for path in ("", "live", "ready", "metrics"):
            assert site.browser().get(f"/api/health/{path}").status == 200, path
        support.crash(plain)
        assert site.browser().get("/api/health/live").status == 200
    without = {**STRICT, "MIDDLEWARE": STRICT["MIDDLEWARE"][1:], "SECURE_SSL_REDIRECT": False}
    with served(plain, databases={"ATOMIC_REQUESTS": True}, settings=without) as site:
        assert site.browser().get("/api/health/live").status == 200, "without the kit's middleware, too"
    asked = {**SESSIONS, "HAOP_HEALTH_DETAILS": "tests.django.trial.views.is_known"}
    with served(plain, settings=asked) as site:
        assert "details" not in site.browser().get("/api/health/").json


def test_a_page_that_needs_no_primary_knows_that_there_is_none(plain: Cluster) -> None:
    with served(plain) as site:
        standby = support.standby_of(plain)
        assert site.browser().get("/can-save").json == {"node": standby, "read_only": False}
        plain.runtime.kill(support.primary_of(plain))
        assert site.browser().get("/can-save").json == {"node": standby, "read_only": True}


def test_a_write_that_no_primary_could_place_is_missed_and_not_forgotten(plain: Cluster, folder: Path) -> None:
    """The primary dies between the commit and the question how far that went."""
    old, standby = support.primary_of(plain), support.standby_of(plain)
    with served(plain) as site:
        writer = site.browser()
        with replay_paused(plain, standby), ThreadPoolExecutor() as threads:
            answer = threads.submit(writer.post, f"/save-and-meet?meet={folder}")
            wait_until((folder / "reached").exists, deadline=20, waiting_for="the page to get there")
            plain.runtime.kill(old)
            (folder / "go").touch()
            saved = answer.result()
            assert saved.status == 200
            seen = writer.get("/").json
            assert (seen["node"], seen["stale"]) == (standby, True)
            assert site.browser().get("/").json["stale"] is False, "who wrote nothing misses nothing"
        make_whole(plain)
        assert writer.get("/report").json["last"] >= saved.json["id"]


@pytest.mark.parametrize(
    ("method", "page"), [("GET", "write-then-read"), ("POST", "save-twice"), ("POST", "call-and-save")]
)
def test_what_may_have_been_written_before_the_outage_is_not_called_unsaved(
    plain: Cluster, folder: Path, method: str, page: str
) -> None:
    """By a page that is only looked at, by an earlier write, by a function that somebody's own SQL calls."""
    with served(plain) as site, ThreadPoolExecutor() as threads:
        asked = threads.submit(site.browser().ask, method, f"/{page}?meet={folder}", {"Accept": "application/json"})
        wait_until((folder / "reached").exists, deadline=20, waiting_for="the page to get there")
        support.crash(plain)
        (folder / "go").touch()
        answer = asked.result()
    assert (answer.status, answer.json["outcome"]) == (503, "unknown")


def test_nobody_is_logged_out_by_a_standby_that_is_behind(plain: Cluster) -> None:
    old, standby = support.primary_of(plain), support.standby_of(plain)
    settings = json.dumps(SESSIONS)
    done = python(
        plain, "-m", "django", "migrate", DJANGO_SETTINGS_MODULE="tests.django.trial.settings", TRIAL_SETTINGS=settings
    )
    assert done.returncode == 0, done.stderr
    with served(plain, settings=SESSIONS) as site:
        guest = site.browser()
        with replay_paused(plain, standby):
            assert guest.get("/visit?name=ana").json["name"] == "ana"
            known = guest.cookies["sessionid"]
            plain.runtime.kill(old)
            assert guest.get("/visit").json == {"name": None, "stale": True}
            assert guest.cookies["sessionid"] == known
        make_whole(plain)
        assert guest.get("/visit").json["name"] == "ana"


def test_under_asgi_connections_end_with_their_requests(plain: Cluster) -> None:
    """As many as there are clients at once, and not as many as there were requests."""
    everywhere = ("db1", "db2")
    primary = support.primary_of(plain)
    support.sql(plain, primary, "ALTER ROLE shop CONNECTION LIMIT 20")
    try:
        with served(plain, asgi=True) as site, ThreadPoolExecutor(6) as threads:
            answers = list(threads.map(lambda _: site.browser().get("/both").status, range(300)))
            assert set(answers) == {200}
            count = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'"
            assert sum(int(str(support.sql(plain, node, count)[0][0])) for node in everywhere) <= 24
    finally:
        support.sql(plain, primary, "ALTER ROLE shop CONNECTION LIMIT -1")


def test_a_read_that_its_standby_ends_as_well_is_asked_once_more(plain: Cluster) -> None:
    """As a promotion does with what holds replay up."""
    standby = support.standby_of(plain)
    with served(plain) as site, ThreadPoolExecutor() as threads:
        assert site.browser().get("/").status == 200
        plain.runtime.kill(support.primary_of(plain))
        slow = threads.submit(site.browser().get, "/slow?seconds=2")
        sleeping = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        wait_until(lambda: support.sql(plain, standby, sleeping), deadline=20, waiting_for="the query to begin there")
        support.sql(plain, standby, f"SELECT pg_terminate_backend(pid) FROM ({sleeping}) AS sleeping")
        assert slow.result().status == 200


def test_who_takes_over_is_not_filled_with_connections_for_reads(shop: Cluster) -> None:
    """A thread that read there while there was no primary needs no second connection to it now."""
    standby = support.standby_of(shop)
    count = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'"
    with served(shop, threads=1) as site:
        assert site.browser().get("/report").json["node"] == standby
        shop.runtime.kill(support.primary_of(shop))
        assert site.browser().get("/list").status == 200
        wait_until(lambda: site.browser().post("/save").status == 200, deadline=60, waiting_for="a write to be saved")

        def one_is_left() -> bool:
            """One that read there after the promotion is kept for ten seconds, and ends with the next request."""
            assert site.browser().get("/list").status == 200
            return support.sql(shop, standby, count) == [(1,)]

        wait_until(one_is_left, deadline=60, pause=0.5, waiting_for="one connection to be left")


def test_who_waits_for_a_pool_hears_that_its_server_is_gone(plain: Cluster) -> None:
    patient: dict[str, Any] = {"pool": {"min_size": 1, "max_size": 2, "timeout": 60}}
    with served(plain, threads=12, databases=patient) as site, ThreadPoolExecutor(12) as threads:
        assert site.browser().get("/").status == 200
        plain.runtime.kill(support.primary_of(plain))
        answers = list(threads.map(lambda _: site.browser().get("/"), range(60)))
        assert [answer for answer in answers if answer.status != 200] == []
        assert max(answer.seconds for answer in answers) < 30
