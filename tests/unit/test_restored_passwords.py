"""Which password a role gets in a whole restore, and which login haop then tries."""

import pytest

from haop.clients.postgres import roles
from haop.clients.postgres.connection import Login
from haop.restore.access import clients, differences, passwords, trial
from haop.restore.access.state import Access

TARGET, TODAY = roles.verifier("then"), roles.verifier("now")


def found(of_database, **services):
    config = {name: {"environment": variables} for name, variables in {"db": of_database, **services}.items()}
    states = {  # the containers were created in this order
        name: {"State": {"Running": name != "stopped"}, "Created": f"2026-01-0{day}T00:00:00Z"}
        for day, name in enumerate(services, 1)
    }
    return clients.of_config({"services": config}, "db", states, {"shop", "postgres"})


def url(password, role="shop", host="db"):
    return {"URL": f"postgres://{role}:{password}@{host}/shop"}


@pytest.mark.parametrize(
    ("initial", "services", "expected"),
    [
        ("now", {"web": url("then")}, "then"),
        ("then", {"web": url("now")}, "now"),
        ("then", {"web": url("a%40b")}, "a@b"),
        ("then", {"web": {"DSN": "host=db user=shop password=a%40b"}}, "a%40b"),
        ("then", {"web": {"PGHOST": "db", "PGUSER": "shop", "PGPASSWORD": "third"}}, "third"),
        ("now", {"web": {"DB_HOST": "db", "DB_PASSWORD": "then"}}, "then"),
        ("now", {"web": {"ANY_NAME": "then"}}, "then"),
        ("then", {"stopped": url("then"), "web": url("now")}, "now"),
        pytest.param("then", {"cron": url("then"), "web": url("now")}, "now", id="a rotation has missed cron"),
        pytest.param("then", {"web": url("now"), "worker": url("then")}, "now", id="it has missed the worker"),
        pytest.param("then", {"cron": {"ANY": "then"}, "web": {"ANY": "now"}}, "now", id="missed, in any variable"),
        pytest.param("then", {"cron": url("then"), "stopped": url("now")}, "now", id="stopped for the restore"),
        pytest.param("now", {"stopped": url("now"), "web": url("then")}, "then", id="a former password was set"),
        ("now", {}, "now"),
        pytest.param("then", {}, None, id="the image's variable is often outdated"),
        pytest.param("other", {"web": url("third", host="elsewhere")}, None, id="another server"),
        pytest.param("other", {"web": url("third", role="wiki")}, None, id="another role"),
        pytest.param("other", {"web": url("third"), "worker": url("fourth")}, None, id="the containers disagree"),
    ],
)
def test_role_gets_the_password_of_the_application(initial, services, expected):
    choice = passwords.choose("shop", TARGET, TODAY, found({"POSTGRES_PASSWORD": initial}, **services))
    assert (choice and choice.password.value) == expected
    if choice:
        stored = passwords.verifier("shop", choice, TARGET, TODAY, allows_md5=True)
        assert roles.password_matches(stored, "shop", expected)


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        (url("wrong"), [("shop", "wrong", "shop")]),
        ({"DB_HOST": "db", "DB_USER": "gone", "DB_PASS": "x", "DB_NAME": "wiki"}, [("gone", "x", "wiki")]),
        ({"URL": "jdbc:postgresql://db:5432/wiki?user=shop&password=now"}, [("shop", "now", "wiki")]),
        (url("now", host="pooler"), [("shop", "now", "shop")]),
        ({"DB_HOST": "mysql", "DB_USER": "shop", "DB_PASSWORD": "x"}, []),
    ],
)
def test_login_is_tried_as_the_container_has_it(variables, expected):
    owner = Login(user="shop", password="", database="shop")
    logins = trial.logins_to_try(found({}, web=variables), {"shop": TODAY}, ["shop", "wiki"], owner)
    assert [(login.user, login.password, login.database) for _, login in logins] == expected


@pytest.mark.parametrize(("edited_at", "count"), [(99, 0), (101, 2)])
def test_files_that_were_edited_after_the_target_are_compared_without_their_secrets(edited_at, count):
    files = {"pg_hba.conf": "host all all all ldap ldapbindpasswd=hush", "postgresql.conf": "archive_command = 'hush'"}
    today = Access(roles={}, files=files, edited_at=dict.fromkeys(files, edited_at))
    target = Access(roles={}, files=dict.fromkeys(files, "# a comment"))
    lines = [*differences.of_files(target, today, 100, keeps_alter_system=True)]
    assert (len(lines), "hush" in str(lines)) == (count, False)
