"""Further databases, roles and extensions of `haop.toml`, on real servers."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from haop.cluster import Cluster
from haop.project import load
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import await_archived, cleaned_up, take_backup, with_repository
from tests.conftest import Haop, require
from tests.pooler.support import answers, pooler_table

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
    """A new synchronous cluster; in containers with an init script, on local processes with backups."""
    with support.folder() as folder:
        postgres = require(15) if runtime == "local" else None  # the wheel has no such extensions
        made = support.make_project(folder / "shop", runtime=runtime, postgres=postgres, durability="sync")
        root = made.project.root
        if runtime == "local":
            with_repository(made, folder / "backups", "times = []\naccept_same_disk = true")
        text = (root / "haop.toml").read_text().replace('# extensions = ["pg_trgm"]', 'extensions = ["pg_trgm"]')
        if runtime != "hosts":
            text = text.replace("# sync_strict", "sync_strict")
        if runtime != "local":
            text = text.replace("# init_scripts", "init_scripts")
            (root / "initdb.d").mkdir()
            script = "\\connect My-wiki\nCREATE TABLE seed AS SELECT uuid_nil();\nGRANT SELECT ON seed TO reports;\n"
            (root / "initdb.d/1.sql").write_text(script)
        (root / "haop.toml").write_text(text + DECLARED + pooler_table(runtime))
        append(root / ".env", PASSWORDS)
        with support.running(Cluster.of(load(root))) as cluster:
            if runtime == "local":  # without a backup the cluster is degraded
                take_backup(cluster)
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


def run(shop: Cluster, *arguments: str, path: str | None = None) -> support.CommandResult:
    argv = (sys.executable, "-m", "haop", "-C", str(shop.project.root), *arguments)
    environment = {**os.environ, "PATH": path or os.environ["PATH"]}
    done = subprocess.run(argv, input="", capture_output=True, text=True, env=environment, timeout=120, check=False)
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


@pytest.mark.slow("hosts")
@pytest.mark.runtimes("local", "compose")
def test_first_up_creates_isolated_databases_with_their_extensions(shop: Cluster, haop: Haop, runtime: str) -> None:
    assert ask(dsn(shop, haop, "-d", "My-wiki")) == ("user", "My-wiki", False)
    assert ask(dsn(shop, haop, "-U", "user", "--read")) == ("user", "My-wiki", True)
    assert ask(dsn(shop, haop, "-U", "user"), "SELECT earth() > 0, uuid_nil() IS NULL") == (True, False)
    assert ask(dsn(shop, haop), "SELECT similarity('a', 'a')") == (1,)
    for database, role in (("shop", "user"), ("My-wiki", "shop"), ("shop", "reports")):
        with pytest.raises(psycopg.OperationalError, match="permission denied for database"):
            ask(dsn(shop, haop, "-d", database, "-U", role))
    seeds = sql(shop, "SELECT FROM pg_tables WHERE tablename = 'seed'", "My-wiki")
    assert len(seeds) == (runtime != "local")
    assert run(shop, "psql", "-d", "My-wiki", *WHO).out == "user|My-wiki|f\n"
    assert run(shop, "psql", "--standby", "-U", "user", *WHO).out == "user|My-wiki|t\n"
    checked = haop("-C", str(shop.project.root), "check", "--json")
    assert (checked.code, checked.out.count("user can connect to My-wiki")) == (0, 2), checked.out


@pytest.mark.slow("hosts")
@pytest.mark.runtimes("local", "compose")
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


@pytest.mark.runtimes("compose")  # only there psql can run in a container
def test_psql_in_a_container_has_the_password(shop: Cluster, folder: Path) -> None:
    for program in ("docker", "sh"):
        (folder / program).symlink_to(str(shutil.which(program)))
    done = run(shop, "psql", "My-wiki", *WHO, path=str(folder))
    assert done.out == "user|My-wiki|f\n", done.err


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
    assert sql(shop, state) == before
    sql(shop, "DROP DATABASE theirs")


def test_check_and_doctor_examine_a_declared_role(shop: Cluster, haop: Haop) -> None:
    where = ("-C", str(shop.project.root))
    check = (*where, "check", "--json", "--database", "My-wiki", "--username", "reports")
    closed = haop(*check)
    assert (closed.code, "GRANT CONNECT" in closed.out) == (3, True), closed.out
    assert run(shop, "psql", "-d", "My-wiki", "-c", 'GRANT CONNECT ON DATABASE "My-wiki" TO reports').code == 0
    opened = haop(*check)
    assert (opened.code, "tables of shop" in opened.err) == (0, False), opened.out
    assert run(shop, "psql", "-d", "My-wiki", "-U", "reports", *WHO).out == "reports|My-wiki|f\n"
    assert "did you mean 'My-wiki'" in haop(*where, "check", "-d", "my-wiki").err
    with edited(shop, '\n[[databases]]\nname = "absent"\nowner = "shop"', "ROLE_REPORTS_PASSWORD=other\n"):
        found = haop(*where, "doctor", "--json").out
    assert "does not match ROLE_REPORTS_PASSWORD" in found
    assert "there is no database absent" in found


def test_restored_table_and_copy_have_the_declared_roles(shop: Cluster, haop: Haop) -> None:
    where = ("-C", str(shop.project.root))
    assert run(shop, "psql", "-d", "My-wiki", "-c", "CREATE TABLE pages AS SELECT 1").code == 0
    await_archived(shop)
    restore = (*where, "restore", "--latest", "--table", "pages", "-d", "My-wiki", "-U", "reports")
    assert "reports may not create a schema in My-wiki" in haop(*restore).err
    sql(shop, 'GRANT CONNECT, CREATE ON DATABASE "My-wiki" TO reports')
    done = haop(*restore)
    sql(shop, 'REVOKE ALL ON DATABASE "My-wiki" FROM reports')
    assert (done.code, "owned by reports" in done.out) == (0, True), done.err
    owners = sql(shop, "SELECT tableowner FROM pg_tables WHERE tablename = 'pages' ORDER BY 1", "My-wiki")
    assert owners == [("reports",), ("user",)]

    root = shop.project.root.with_name("staging")
    done = haop(*where, "copy", str(root), "--first-port", str(support.free_ports(2)))
    with cleaned_up(root) as copy:
        assert done.code == 0, done.err
        assert copy.project.spec.all_databases == shop.project.spec.all_databases
        assert copy.accounts.known_passwords["user"] != shop.accounts.known_passwords["user"]
        assert ask(dsn(copy, haop, "-d", "My-wiki"), "TABLE pages") == (1,)


def test_one_up_loads_a_library_and_creates_its_extension(shop: Cluster, haop: Haop) -> None:
    config = shop.project.root / "haop.toml"
    text = config.read_text().replace('["pg_trgm"]', '["pg_trgm", "pg_stat_statements"]')
    config.write_text(text.replace("\n[local]", 'shared_preload_libraries = "pg_stat_statements"\n\n[local]'))
    waiting = haop("-C", str(shop.project.root), "up")
    assert (waiting.code, "restart one node after the other" in waiting.err) == (2, True), waiting.err
    done = haop("-C", str(shop.project.root), "up", "--yes")
    assert done.code == 0, done.err
    assert sql(shop, "SELECT count(*) > 0 FROM public.pg_stat_statements", "shop") == [(True,)]
