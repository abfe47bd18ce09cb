"""`databases()` and the system checks: valid settings, and the messages for invalid ones. No server runs."""

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from django.core.exceptions import ImproperlyConfigured

from haop.core.operations.init import InitOptions, initialise
from haop.django import databases
from tests.django.serving import REPOSITORY

pytestmark = pytest.mark.quick

URL = "postgresql://shop:s%40cret@db1:5432,db2:5433/shop?sslmode=verify-full&sslrootcert=/ca.crt"
READ_URL = "postgresql://shop:s%40cret@db3:5432/shop?target_session_attrs=prefer-standby"


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    for name in ("DATABASE_URL", "DATABASE_READ_URL"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(f"{name}_FILE", raising=False)
    monkeypatch.chdir(folder)


def test_one_url_configures_both_aliases(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DATABASE_URL", URL)
    found = databases()
    for alias in ("default", "replica"):
        database = found[alias]
        assert (database["HOST"], database["PORT"]) == ("db1,db2", "5432,5433")
        assert (database["NAME"], database["USER"], database["PASSWORD"]) == ("shop", "shop", "s@cret")
        assert database["OPTIONS"]["sslmode"] == "verify-full"
        assert database["OPTIONS"]["connect_timeout"] == 2
        assert database["OPTIONS"]["tcp_user_timeout"] == 10_000
        assert database["CONN_MAX_AGE"] == 60
    assert found["default"]["OPTIONS"]["target_session_attrs"] == "read-write"
    assert found["replica"]["OPTIONS"]["target_session_attrs"] == "prefer-standby"
    assert found["replica"]["TEST"] == {"MIRROR": "default"}


def test_password_can_come_from_database_password(monkeypatch: pytest.MonkeyPatch) -> None:
    """`haop dsn` prints a URL without it."""
    monkeypatch.setenv("DATABASE_URL", URL.replace(":s%40cret", ""))
    monkeypatch.setenv("DATABASE_PASSWORD", "beside")
    assert databases()["default"]["PASSWORD"] == "beside"


def test_url_files_take_precedence_over_variables(monkeypatch: pytest.MonkeyPatch, folder: Path) -> None:
    (folder / "url").write_text(f"{URL}\n")
    (folder / "read_url").write_text(READ_URL)
    monkeypatch.setenv("DATABASE_URL", "postgresql://nobody@nowhere/nothing")
    monkeypatch.setenv("DATABASE_URL_FILE", str(folder / "url"))
    monkeypatch.setenv("DATABASE_READ_URL_FILE", str(folder / "read_url"))
    found = databases(CONN_MAX_AGE=0, OPTIONS={"application_name": "lab"})
    assert found["default"]["HOST"] == "db1,db2"
    assert found["replica"]["HOST"] == "db3"
    assert found["default"]["CONN_MAX_AGE"] == 0
    assert found["default"]["OPTIONS"]["application_name"] == "lab"


def test_settings_are_read_from_a_haop_project(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    wishes = InitOptions(
        name="shop", nodes=3, postgres=None, durability="async", database="lab", runtime="local", first_port=7000
    )
    project = initialise(folder / "shop", wishes).project
    (below := folder / "shop" / "web").mkdir()
    monkeypatch.chdir(below)
    for found in (databases(), databases(folder / "shop")):
        database = found["default"]
        assert (database["HOST"], database["PORT"]) == ("127.0.0.1,127.0.0.1,127.0.0.1", "7000,7001,7002")
        assert (database["NAME"], database["USER"]) == ("lab", "lab")
        assert database["PASSWORD"] == project.secrets().database_password


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({"DATABASE_URL_FILE": "/nowhere/url"}, "DATABASE_URL_FILE: /nowhere/url cannot be read"),
        ({"DATABASE_READ_URL": READ_URL}, "DATABASE_READ_URL is set, but DATABASE_URL is not"),
        (
            {"DATABASE_URL": "postgresql://shop:s3cret@db1:port:99/x?nonsense=1"},
            "DATABASE_URL is not a valid connection URI",
        ),
        ({"DATABASE_URL": "mysql://shop:s3cret@db1/x"}, "DATABASE_URL is not a valid connection URI"),
    ],
)
def test_invalid_url_gives_a_one_line_error_without_the_password(
    monkeypatch: pytest.MonkeyPatch, environment: Mapping[str, str], expected: str
) -> None:
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ImproperlyConfigured) as raised:
        databases()
    assert expected in str(raised.value)
    assert "s3cret" not in str(raised.value)
    assert "\n" not in str(raised.value)


@pytest.mark.parametrize(
    ("text", "expected"),
    [("[cluster", "haop.toml: "), ('[cluster]\nname = "shop"\n', "haop.toml: ")],
)
def test_a_broken_project_names_its_file(folder: Path, text: str, expected: str) -> None:
    (folder / "haop.toml").write_text(text)
    with pytest.raises(ImproperlyConfigured, match=expected):
        databases(folder)


def check(environment: Mapping[str, Any], *arguments: str) -> str:
    """The output of `manage.py check` for the trial project."""
    variables = {**os.environ, "DATABASE_URL": URL, "DJANGO_SETTINGS_MODULE": "tests.django.trial.settings"}
    variables |= {key: json.dumps(value) for key, value in environment.items()}
    argv = (sys.executable, "-W", "error", "-m", "django", "check", *arguments)
    done = subprocess.run(argv, cwd=REPOSITORY, env=variables, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


ONE_HOST = {"HOST": "db1", "PORT": "5432"}
POOLER: Mapping[str, Any] = {**ONE_HOST, "OPTIONS": {"target_session_attrs": "any"}}


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({}, "System check identified no issues"),
        ({"TRIAL_SETTINGS": {"MIDDLEWARE": []}}, "haop.W001"),
        ({"TRIAL_SETTINGS": {"MIDDLEWARE": ["tests.django.trial.views.Touching",
                                            "haop.django.HealthCheckMiddleware"]}}, "haop.W002"),
        ({"TRIAL_DATABASES": ONE_HOST}, "haop.W003"),
        ({"TRIAL_DATABASES": {"ATOMIC_REQUESTS": True}}, "haop.W004"),
        ({"TRIAL_DATABASES": {"ENGINE": "django.db.backends.postgresql"}}, "haop.E002"),
        ({"TRIAL_DATABASES": {"OPTIONS": {"target_session_attrs": "any"}}}, "haop.E003"),
        ({"TRIAL_DATABASES": POOLER}, "haop.E005"),
        ({"TRIAL_DATABASES": {**POOLER, "DISABLE_SERVER_SIDE_CURSORS": True}}, "System check identified no issues"),
        ({"TRIAL_DATABASES": {**POOLER, "OPTIONS": {**POOLER["OPTIONS"], "pool": True}}}, "haop.W008"),
        ({"TRIAL_SETTINGS": {"DATABASES": {"default": {"ENGINE": "haop.django.postgresql", "NAME": "x"}}}},
         "haop.E001"),
    ],
)  # fmt: skip
def test_system_checks_report_missing_or_contradictory_settings(environment: Mapping[str, Any], expected: str) -> None:
    assert expected in check(environment)


def test_system_check_connects_only_with_the_database_option() -> None:
    unreachable = {"TRIAL_DATABASES": {"HOST": "127.0.0.1,127.0.0.1", "PORT": "1,2"}}
    assert "no issues" in check(unreachable)
    assert "haop.E004" in check(unreachable, "--database", "default")
