"""Only outages are reported as outages; bugs in the application, its settings or its middleware are not."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.django.conftest import restore_health
from tests.django.replay import replay_paused
from tests.django.scripts import python
from tests.django.serving import served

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


def test_application_bug_returns_500(plain: Cluster) -> None:
    with served(plain) as site:
        for path in ("/closed-cursor", "/write-on-replica", "/write-in-read-only-transaction"):
            assert site.browser().get(path).status == 500, path
            assert site.log_lines(f"Internal Server Error: {path}")
            assert site.browser().get("/").status == 200, path


def test_wrong_credentials_are_logged_once_and_are_no_outage(plain: Cluster) -> None:
    with served(plain, databases={"PASSWORD": "wrong"}) as site:
        for _ in range(5):
            assert site.browser().get("/").status == 500
            assert site.browser().get("/api/health/").status == 503
        assert len(site.log_lines("database 'default' refuses connections: ")) == 1
        assert len(site.log_lines(" ERROR database 'default' refuses")) == 1
        assert site.log_lines("is unavailable") == []


def test_health_probes_bypass_login_https_and_atomic_requests(plain: Cluster) -> None:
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


def test_standby_page_reports_read_only_without_a_primary(plain: Cluster) -> None:
    with served(plain) as site:
        standby = support.standby_of(plain)
        assert site.browser().get("/can-save").json == {"node": standby, "read_only": False}
        plain.runtime.kill(support.primary_of(plain))
        assert site.browser().get("/can-save").json == {"node": standby, "read_only": True}


def test_write_with_unknown_lsn_marks_reads_stale(plain: Cluster, folder: Path) -> None:
    """The primary dies between the commit and the query for its WAL position."""
    old, standby = support.primary_of(plain), support.standby_of(plain)
    with served(plain) as site:
        writer = site.browser()
        with replay_paused(plain, standby), ThreadPoolExecutor() as threads:
            answer = threads.submit(writer.post, f"/save-and-wait?barrier={folder}")
            wait_until((folder / "reached").exists, deadline=20, waiting_for="the page to get there")
            plain.runtime.kill(old)
            (folder / "go").touch()
            saved = answer.result()
            assert saved.status == 200
            seen = writer.get("/").json
            assert (seen["node"], seen["stale"]) == (standby, True)
            assert site.browser().get("/").json["stale"] is False, "a client without writes is never stale"
        restore_health(plain)
        assert writer.get("/report").json["last"] >= saved.json["id"]


@pytest.mark.parametrize(
    ("method", "page"), [("GET", "write-then-read"), ("POST", "save-twice"), ("POST", "call-and-save")]
)
def test_possible_write_before_an_outage_has_unknown_outcome(
    plain: Cluster, folder: Path, method: str, page: str
) -> None:
    """The write is that of a GET request, an earlier one of the request, or a function called in raw SQL."""
    with served(plain) as site, ThreadPoolExecutor() as threads:
        asked = threads.submit(site.browser().ask, method, f"/{page}?barrier={folder}", {"Accept": "application/json"})
        wait_until((folder / "reached").exists, deadline=20, waiting_for="the page to get there")
        support.crash(plain)
        (folder / "go").touch()
        answer = asked.result()
    assert (answer.status, answer.json["outcome"]) == (503, "unknown")


def test_lagging_standby_does_not_log_users_out(plain: Cluster) -> None:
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
        restore_health(plain)
        assert guest.get("/visit").json["name"] == "ana"


def test_asgi_closes_connections_after_each_request(plain: Cluster) -> None:
    """The number of connections follows the concurrent clients, not the total of requests."""
    everywhere = ("db1", "db2")
    primary = support.primary_of(plain)
    support.sql(plain, primary, "ALTER ROLE shop CONNECTION LIMIT 20")
    try:
        with served(plain, asgi=True) as site, ThreadPoolExecutor(6) as threads:
            answers = list(threads.map(lambda _: site.browser().get("/both").status, range(90)))
            assert set(answers) == {200}
            count = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'"
            assert sum(int(str(support.sql(plain, node, count)[0][0])) for node in everywhere) <= 24
    finally:
        support.sql(plain, primary, "ALTER ROLE shop CONNECTION LIMIT -1")


def test_promoted_standby_gets_no_duplicate_read_connections(shop: Cluster) -> None:
    """A thread that read there while there was no primary needs no second connection to it now."""
    standby = support.standby_of(shop)
    count = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'"
    with served(shop, threads=1) as site:
        assert site.browser().get("/report").json["node"] == standby
        shop.runtime.kill(support.primary_of(shop))
        assert site.browser().get("/list").status == 200
        wait_until(lambda: site.browser().post("/save").status == 200, deadline=60, waiting_for="a write to be saved")

        def one_is_left() -> bool:
            """A read connection opened after the promotion is kept for ten seconds, and closed by the next request."""
            assert site.browser().get("/list").status == 200
            return support.sql(shop, standby, count) == [(1,)]

        wait_until(one_is_left, deadline=60, pause=0.5, waiting_for="one connection to be left")
