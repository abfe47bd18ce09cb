"""After a whole restore of a protected container the application logs in, or the restore says that it cannot."""

import time

import pytest

from haop.core.operations import up
from tests.restore.access.support import deploy, logs_in, messages
from tests.steps.protect.stack import DATA, protected

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def shop():
    with protected() as stack:
        stack.sql("CREATE ROLE reports LOGIN PASSWORD 'of-reports'")
        yield stack


def point(stack, name, password, **options):
    """Give the role and the application a password, and name that state."""
    stack.sql(f"ALTER ROLE shop PASSWORD '{password}'")
    deploy(stack, "shop", password, **options)
    stack.write()
    stack.haop("restore-point", name)
    stack.write()
    time.sleep(1)  # the times of files have whole seconds


def restore(stack, name, *, code):
    return stack.haop("restore", "cluster", "--to-name", name, "--yes", "--json", code=code)["outcome"]


def test_password_of_the_mistake_goes_and_the_plan_names_each_difference(shop):
    point(shop, "first", "of-the-target", in_file=True)
    shop.sql(
        "ALTER ROLE shop PASSWORD 'of-the-mistake'",
        "ALTER ROLE reports PASSWORD 'rotated' CONNECTION LIMIT 3",
        "ALTER DATABASE shop SET app.key = 'a-private-key'",
        "ALTER SYSTEM SET work_mem = '9MB'",
    )
    shop.docker("exec", shop.container, "sh", "-c", f"echo 'host all all 10.9.9.9/32 trust' >>{DATA}/pg_hba.conf")
    shop.docker("compose", "stop", "web")

    plan = shop.haop("restore", "cluster", "--to-name", "first", "--dry-run")
    assert logs_in(shop, "shop", "of-the-mistake")
    done = shop.haop("restore", "cluster", "--to-name", "first", "--yes", code=None)

    for text in (plan, done.partition("ok stop")[0]):
        for words in ("password of shop", "password of reports", "CONNECTION LIMIT 3", "app.key", "9MB", "10.9.9.9/32"):
            assert words in text
    assert not any(secret in plan + done for secret in ("of-the-target", "a-private-key", "SCRAM-SHA"))
    assert "ok verify: log in as shop, with the password of web" in done
    assert (logs_in(shop, "shop", "of-the-target"), logs_in(shop, "reports", "rotated")) == (True, True)


@pytest.mark.parametrize("today", ["of-the-application", "of-the-mistake"])
def test_password_that_the_application_got_after_the_target_works(shop, today):
    point(shop, today, "of-the-target")
    shop.sql(f"ALTER ROLE shop PASSWORD '{today}'")
    deploy(shop, "shop", "of-the-application")

    outcome = restore(shop, today, code=3)  # web is younger than the target

    assert logs_in(shop, "shop", "of-the-application")
    assert (outcome["missing"], [remark["check"] for remark in outcome["unknown"]]) == ([], ["deployment"])


def test_rule_of_the_mistake_that_locks_the_application_out_is_missing(shop):
    point(shop, "rule", "of-the-target")
    template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    rule = f"host all shop {shop.docker('inspect', '--format', template, f'{shop.name}-web-1')}/32 reject"
    shop.docker("exec", shop.container, "sed", "-i", f"1i {rule}", f"{DATA}/pg_hba.conf")
    try:
        outcome = restore(shop, "rule", code=3)
    finally:
        shop.docker("exec", shop.container, "sed", "-i", "/^host all shop .* reject$/d", f"{DATA}/pg_hba.conf")
        shop.sql("SELECT pg_reload_conf()")
    assert "web cannot log in to shop as shop: pg_hba.conf rejects" in messages(outcome, "missing")
    assert rule in messages(outcome, "notes")


class Killed(BaseException):
    pass


def test_up_gives_the_password_after_a_killed_restore(shop, haop, monkeypatch):
    def killed(*_):
        raise Killed

    point(shop, "killed", "of-the-target")
    shop.sql("ALTER ROLE shop PASSWORD 'of-the-mistake'")
    monkeypatch.setattr(up, "up", killed)
    with pytest.raises(Killed):
        haop("-C", str(shop.project), "restore", "cluster", "--to-name", "killed", "--yes")
    shop.haop("up")
    assert logs_in(shop, "shop", "of-the-target")


def test_restore_after_a_lost_volume_gives_the_later_password(shop):
    point(shop, "lost", "of-the-target")
    shop.sql("ALTER ROLE shop PASSWORD 'later'")
    deploy(shop, "shop", "later")
    shop.await_archive()
    shop.docker("compose", "rm", "--stop", "--force", "db")
    shop.docker("volume", "rm", f"{shop.name}_data")

    outcome = restore(shop, "lost", code=None)

    assert (logs_in(shop, "shop", "later"), outcome["missing"]) == (True, [])
