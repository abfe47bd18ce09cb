"""Where `haop drill follower` finds the application's password, and what a problem does to its exit code."""

import pytest

from haop.application import logins
from haop.cli.output.follow import drilled
from haop.clients.postgres import roles
from haop.steps.follow.application.readiness import Problem, Readiness
from haop.steps.follow.drill import FollowerDrillResult

VERIFIERS = {"shop": roles.verifier("n$w")}


def accepted(service, verifiers=VERIFIERS, *, of_database="n$$w", **rest):
    database = {"environment": {"POSTGRES_PASSWORD": of_database}, "networks": {"default": {"aliases": ["sql"]}}}
    config = {"services": {"db": database, "app": service}, **rest}
    return [each.is_accepted for each in logins.check_logins(config, "db", verifiers)]


@pytest.mark.parametrize(("password", "other"), [("n$$w", "old"), ("old", "n$$w")])
@pytest.mark.parametrize(
    "variables",
    [
        {"URL": "postgres://shop:{}@db/shop", "CACHE": "redis://default:other@redis"},
        {"URL": "jdbc:postgresql://sql/shop?user=shop&password={}"},
        {"DSN": "host=db password='{}'"},
        {"GITEA__database__HOST": "db:5432", "GITEA__database__PASSWD": "{}"},
        {"HOST": "db", "DB_PASSWORD": "{}", "POSTGRES_PASSWORD": "n$$w"},
    ],
)
def test_password_of_the_application_decides_and_not_that_of_the_database_service(variables, password, other):
    environment = {name: value.format(password) for name, value in variables.items()}
    assert accepted({"environment": environment}, of_database=other) == [password != "old"]


@pytest.mark.parametrize("password", ["n$w", "old"])
@pytest.mark.parametrize("path", ["/run/secrets/key", "/config/key"])
def test_password_in_a_file(tmp_path, path, password):
    (tmp_path / "key").write_text(f"{password}\n")
    service = {
        "depends_on": {"db": {}},
        "environment": {"DB_PASSWORD_FILE": path},
        "secrets": [{"source": "key"}],
        "volumes": [{"type": "bind", "source": str(tmp_path), "target": "/config"}],
    }
    assert accepted(service, secrets={"key": {"file": str(tmp_path / "key")}}) == [password != "old"]


def test_variable_that_is_not_set_on_this_machine_is_a_wrong_password():
    assert accepted({"environment": {"DB_HOST": "db", "DB_PASSWORD": ""}}, of_database="") == [False]


def test_password_of_another_role_does_not_count():
    service = {"environment": {"DB_HOST": "db", "DB_USER": "shop", "DB_PASS": "old"}}
    assert accepted(service, {**VERIFIERS, "postgres": roles.verifier("old")}) == [False]


def test_password_that_cannot_be_read_is_unknown():
    assert accepted({"environment": {"DB_HOST": "db", "DB_PASSWORD_FILE": "/in/image", "SMTP_PASSWORD": "x"}}) == []


@pytest.mark.parametrize(("copies_files", "code", "word"), [(True, 3, "failed"), (False, 0, "warning")])
def test_only_a_follower_with_the_copy_fails_for_its_application(copies_files, code, word):
    found = Readiness(copies_files=copies_files, problems=(Problem("image", "none", "pull"),), is_password_checked=True)
    result = drilled(
        FollowerDrillResult(copy_seconds=1, last_commit=None, last_commit_age_seconds=None, application=found)
    )
    assert result.exit_code == code
    assert f"{word}: none" in result.text
