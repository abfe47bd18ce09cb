"""The kit without a cluster (SQLite, an image build, a test runner), and with dbshell and task queues."""

import json
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.system.waiting import wait_until
from tests import support
from tests.django.scripts import python
from tests.django.serving import REPOSITORY, served, urls

TRIAL = "tests.django.trial.settings"


def manage(*argv: str, **environment: str) -> subprocess.CompletedProcess[str]:
    variables = {key: value for key, value in os.environ.items() if not key.startswith("DATABASE_")}
    variables |= {"DJANGO_SETTINGS_MODULE": TRIAL, "PYTHONPATH": str(REPOSITORY), **environment}
    return subprocess.run(
        (sys.executable, "-W", "error", "-m", "django", *argv),
        cwd=environment.get("PWD", REPOSITORY),
        env=variables,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


@pytest.mark.quick
def test_kit_is_inactive_with_sqlite(folder: Path) -> None:
    url = f"sqlite:///{folder}/db.sqlite3"
    checked = manage("check", DATABASE_URL=url)
    assert checked.returncode == 0, checked.stderr
    assert (checked.stderr + checked.stdout).count("haop.") == 1, "one finding"
    assert "haop.I001" in checked.stderr
    assert manage("migrate", "--run-syncdb", DATABASE_URL=url).returncode == 0
    with served(None, environment={"DATABASE_URL": url}) as site:
        browser = site.browser()
        assert browser.post("/save").status == 200
        assert len(browser.get("/list").json["rows"]) == 1
        assert browser.get("/from-replica").json["count"] == 1
        assert browser.get("/api/health/").json["status"] == "healthy"
        assert "haop_written" not in browser.cookies


@pytest.mark.quick
def test_an_image_is_built_without_a_database(folder: Path) -> None:
    settings = {
        "STATIC_ROOT": str(folder / "static"),
        "STATIC_URL": "/static/",
        "INSTALLED_APPS": ["django.contrib.staticfiles", "haop.django", "tests.django.trial"],
    }
    done = manage("collectstatic", "--noinput", PWD=str(folder), TRIAL_SETTINGS=json.dumps(settings))
    assert done.returncode == 0, done.stderr
    for command, code in (("check", 0), ("migrate", 1), ("dbshell", 1)):
        done = manage(command, PWD=str(folder))
        assert done.returncode == code, done.stderr
        assert "DATABASE_URL_FILE and DATABASE_URL are not set" in done.stderr
    made = manage("makemigrations", "--check", PWD=str(folder), PYTHONWARNINGS="default")
    assert "ImproperlyConfigured" not in made.stderr, "Django continues with a warning"


@pytest.mark.quick
def test_derived_backend_is_accepted() -> None:
    url = "postgresql://shop@db1,db2/shop?sslmode=verify-full"
    database = {"ENGINE": "tests.django.trial.backend"}
    assert "no issues" in manage("check", DATABASE_URL=url, TRIAL_DATABASES=json.dumps(database)).stdout


@pytest.mark.parametrize("suite", ["Invisible", "InvisibleTransactions", "AskedFor"])
def test_application_tests_are_unaffected_by_the_kit(plain: Cluster, suite: str) -> None:
    support.sql(
        plain, support.primary_of(plain), "ALTER ROLE shop CREATEDB; GRANT CONNECT ON DATABASE postgres TO shop"
    )
    done = manage("test", f"tests.django.trial.suite.{suite}", "--noinput", **urls(plain))
    assert done.returncode == 0, done.stderr


def test_dbshell_goes_to_the_primary(plain: Cluster) -> None:
    """Also where the first of the hosts is a standby."""
    psql = plain.runtime.binaries.psql if hasattr(plain.runtime, "binaries") else shutil.which("psql")
    if not psql:
        pytest.skip("psql is not on this machine")
    ends = {
        alias: manage("dbshell", "--database", alias, "--", "-Atc", "SELECT pg_is_in_recovery()", **urls(plain))
        for alias in ("default", "replica")
    }
    assert {alias: done.stdout.strip() for alias, done in ends.items()} == {"default": "f", "replica": "t"}


def test_worker_tasks_read_from_a_standby_after_an_earlier_write(plain: Cluster, folder: Path) -> None:
    """Each task is a separate client; a task that wrote reads from the primary or not at all."""
    old, standby = support.primary_of(plain), support.standby_of(plain)
    settings = {
        "INSTALLED_APPS": ["django_q", "haop.django", "tests.django.trial"],
        "Q_CLUSTER": {"sync": True, "orm": "default", "timeout": 60, "retry": 120},
    }
    with ThreadPoolExecutor() as threads:
        worker = threads.submit(
            python,
            plain,
            "-m",
            "tests.django.trial.tasks",
            str(folder),
            DJANGO_SETTINGS_MODULE=TRIAL,
            TRIAL_SETTINGS=json.dumps(settings),
        )
        wait_until((folder / "reached").exists, deadline=60, waiting_for="the worker to have written")
        plain.runtime.kill(old)
        (folder / "go").touch()
        done = worker.result()
    assert done.returncode == 0, done.stderr
    results = json.loads(done.stdout)
    assert results == {
        "the one that wrote": {"outage": True},
        "celery": standby,
        "django-q2": standby,
        "a task": standby,
    }
