"""Further databases, roles and extensions of `haop.toml`, on real servers."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import answers, pooler_table
from tests.conftest import Haop, require

DECLARED = """
[[databases]]
name = "My-wiki"
owner = "user"
extensions = ["earthdistance", "uuid-ossp"]

[[roles]]
name = "reports"
"""
PASSWORDS = "\nROLE_USER_PASSWORD='w:i\\k@i/%-password'\nROLE_REPORTS_PASSWORD=reports-password\n"
WHO = ("-XtAc", "SELECT current_user, current_database(), pg_is_in_recovery()")


def append(path: Path, text: str) -> None:
    path.write_text(path.read_text() + text)


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    """A new synchronous cluster."""
    with support.folder() as folder:
        postgres = require(15)  # the wheel has no such extensions
        made = support.make_project(folder / "shop", runtime=runtime, postgres=postgres, durability="sync")
        root = made.project.root
        text = (root / "haop.toml").read_text().replace('# extensions = ["pg_trgm"]', 'extensions = ["pg_trgm"]')
        text = text.replace("# sync_strict", "sync_strict")
        (root / "haop.toml").write_text(text + DECLARED + pooler_table(runtime))
        append(root / ".env", PASSWORDS)
        with support.running(Cluster.of(load(root))) as cluster:
            yield cluster


@contextmanager
def edited(shop: Cluster, config: str = "", env: str = "") -> Iterator[None]:
    """Append to the files for a while."""
    before = {path: path.read_text() for path in (shop.project.root / "haop.toml", shop.project.root / ".env")}
    for path, text in zip(before, (config, env), strict=True):
        append(path, text)
    try:
        yield
    finally:
        for path, text in before.items():
            path.write_text(text)


def run(shop: Cluster, *arguments: str) -> support.CommandResult:
    argv = (sys.executable, "-m", "haop", "-C", str(shop.project.root), *arguments)
    done = subprocess.run(argv, input="", capture_output=True, text=True, timeout=120, check=False)
    return support.CommandResult(done.returncode, done.stdout, done.stderr)


def dsn(shop: Cluster, haop: Haop, *options: str) -> str:
    done = haop("-C", str(shop.project.root), "dsn", "--show-password", *options)
    assert done.code == 0, done.err
    return done.out.strip()


def ask(conninfo: str, statement: str = WHO[1]) -> tuple[object, ...] | None:
    with psycopg.connect(conninfo) as link:
        return link.execute(statement).fetchone()


def sql(shop: Cluster, statement: str, database: str = "postgres") -> list[tuple[object, ...]]:
    return support.sql(shop, support.primary_of(shop), statement, database=database)


def test_first_up_creates_isolated_databases_with_their_extensions(shop: Cluster, haop: Haop) -> None:
    assert ask(dsn(shop, haop, "-d", "My-wiki")) == ("user", "My-wiki", False)
    assert ask(dsn(shop, haop, "-U", "user", "--read")) == ("user", "My-wiki", True)
    assert ask(dsn(shop, haop, "-U", "user"), "SELECT earth() > 0, uuid_nil() IS NULL") == (True, False)
    assert ask(dsn(shop, haop), "SELECT similarity('a', 'a')") == (1,)
    for database, role in (("shop", "user"), ("My-wiki", "shop"), ("shop", "reports")):
        with pytest.raises(psycopg.OperationalError, match="permission denied for database"):
            ask(dsn(shop, haop, "-d", database, "-U", role))
    assert run(shop, "psql", "-d", "My-wiki", *WHO).out == "user|My-wiki|f\n"
    assert run(shop, "psql", "--standby", "-U", "user", *WHO).out == "user|My-wiki|t\n"
    checked = haop("-C", str(shop.project.root), "check", "--json")
    assert (checked.code, checked.out.count("user can connect to My-wiki")) == (0, 2), checked.out


def test_up_adds_changes_passwords_and_never_drops(shop: Cluster, haop: Haop) -> None:
    where = ("-C", str(shop.project.root))
    later = '\n[[databases]]\nname = "later"\nowner = "reports"\n'
    with edited(shop, later, "ROLE_REPORTS_PASSWORD=changed-password\n"):
        done = haop(*where, "up")
        assert (done.code, "not yet in effect" in done.out) == (0, False), done.out + done.err
        changed = dsn(shop, haop, "-d", "later", "--read")
        assert "changed-password" in changed
        assert ask(changed) == ("reports", "later", True)
        for options, is_standby in (((), False), (("--read",), True)):
            pooled = dsn(shop, haop, "-d", "later", "--route", "pooler", *options)
            wait_until(lambda pooled=pooled: answers(pooled), deadline=30, waiting_for="the pooler")  # type: ignore[misc]
            assert ask(pooled) == ("reports", "later", is_standby)
    assert haop(*where, "up").code == 0
    assert ask(changed.replace("changed-password", "reports-password"), "SELECT current_database()") == ("later",)


def test_up_refuses_what_the_servers_contradict_and_creates_nothing(shop: Cluster, haop: Haop) -> None:
    sql(shop, "CREATE ROLE boss LOGIN SUPERUSER PASSWORD 'its-own'; CREATE ROLE deputy LOGIN IN ROLE boss")
    sql(shop, "CREATE DATABASE theirs OWNER boss")
    state = (
        "SELECT rolname, rolpassword FROM pg_authid UNION SELECT datname, datdba::text FROM pg_database ORDER BY 1, 2"
    )
    before = sql(shop, state)
    new = '\n[[databases]]\nname = "new"\nowner = "new"\n'
    for config, says in (
        ('extensions = ["citxt"]', "has no extension 'citxt'; did you mean 'citext'?"),
        ('extensions = ["pg_stat_statements"]', 'set shared_preload_libraries = "pg_stat_statements"'),
        ('[[roles]]\nname = "boss"', "the role boss exists, and has a superuser's rights"),
        ('[[roles]]\nname = "deputy"', "the role deputy exists, and has a superuser's rights"),
        ('[[databases]]\nname = "theirs"\nowner = "new"', "belongs to boss, not to new"),
    ):
        with edited(shop, new + config, "ROLE_NEW_PASSWORD=a\nROLE_BOSS_PASSWORD=b\nROLE_DEPUTY_PASSWORD=c\n"):
            done = haop("-C", str(shop.project.root), "up")
        assert (done.code, says in " ".join(done.err.split())) == (2, True), done.err
        assert sql(shop, state) == before
    with edited(shop, '\n[[databases]]\nname = "theirs"\nowner = "boss"', "ROLE_BOSS_PASSWORD=its-own\n"):
        assert haop("-C", str(shop.project.root), "up").code == 0
    assert haop("-C", str(shop.project.root), "up").code == 0
    assert sql(shop, state) == before
    sql(shop, "DROP DATABASE theirs")
