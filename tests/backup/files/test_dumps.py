"""The databases that haop does not archive come back consistent, or the snapshot says that they may not."""

import os
import time

import pytest

from haop.application.stack import Stack
from haop.backup.files import restore
from haop.backup.files.dumps import servers
from haop.clients.docker import streams
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.system.progress import NO_PROGRESS
from tests.backup.files.application import write
from tests.backup.files.other_databases import (
    BALANCE,
    LEDGER,
    MARIADB,
    POSTGRES,
    REDIS,
    TRANSFERS,
    build_mariadb,
    in_mariadb,
    in_postgres,
    in_redis,
)
from tests.backup.files.stacks import APP, DATA, deploy, listed, project, replace_mount, task_for
from tests.core.compose.stacks import docker

__all__ = ["project"]  # a fixture

pytestmark = pytest.mark.timeout(900)


def without_images(*services):
    return {"exclude": tuple(f"image of {service}" for service in services)}


def newest_manifest(task):
    listing = listed(task)
    return restore.read_manifest(task.repository, listing, listing.snapshots[-1], NO_PROGRESS)


@pytest.mark.parametrize(
    ("engine", "variables"),
    [("InnoDB", {}), ("MyISAM", {}), ("InnoDB", {"MARIADB_RANDOM_ROOT_PASSWORD": "1"})],
    ids=["one transaction", "locked", "random password of root"],
)
def test_mariadb_returns_as_of_one_instant_although_it_was_written(folder, project, engine, variables):
    build_mariadb()
    write(folder / project.name / "schema.sql", LEDGER.format(engine=engine) + ";")
    mounts = ["./mysql:/var/lib/mysql", "./schema.sql:/docker-entrypoint-initdb.d/schema.sql"]
    deploy(folder, project, {"wiki": {**MARIADB, "environment": MARIADB["environment"] | variables, "volumes": mounts}})
    container, task = f"{project.name}-wiki-1", task_for(folder, Stack(project), **without_images("wiki"))
    in_mariadb(container, "SELECT 1")
    docker("exec", "--detach", container, "sh", "-c", TRANSFERS)
    settings = folder / project.name / "mysql/mysqld-auto.cnf"
    if engine == "MyISAM":
        settings.write_text("{}")  # MySQL writes that file for SET PERSIST.

    assert task.take_snapshot([], print).problems == ()
    docker("restart", container)
    in_mariadb(container, "DROP TABLE debit")
    assert replace_mount(folder, task, listed(task).snapshots[-1], ".") == ["wiki"]

    assert in_mariadb(container, BALANCE) == "0\t00FF270A"
    assert settings.exists() == (engine == "MyISAM")
    docker("exec", container, *MARIADB["healthcheck"]["test"][1:])


def test_postgresql_and_redis_return_and_an_interim_snapshot_shares_their_dumps(folder, project):
    services = {"stats": {**POSTGRES, "volumes": [f"stats:{DATA}"]}, "queue": {**REDIS, "volumes": ["queue:/data"]}}
    deploy(folder, project, services, ["stats", "queue"])
    stats, queue = (f"{project.name}-{name}-1" for name in services)
    in_postgres(stats, "CREATE ROLE reader; CREATE TABLE visits AS SELECT 'CREATE ROLE stats;' AS page")
    in_postgres(stats, "ALTER SYSTEM SET work_mem = '7MB'")
    in_redis(queue, "set", "job", "pending")
    task = task_for(folder, Stack(project), **without_images(*services))

    assert task.take_snapshot([], print).problems == ()
    dumps = newest_manifest(task).dumps
    task.take_snapshot([], print, is_interim=True)
    assert (newest_manifest(task).dumps, sorted(dumps)) == (dumps, ["queue", "stats"])
    task.prune([], print)
    in_postgres(stats, "DROP TABLE visits; DROP ROLE reader")
    in_redis(queue, "flushall")
    for name in services:
        replace_mount(folder, task, listed(task).snapshots[-1], name)
        docker("volume", "rm", "replaced")

    assert (
        in_postgres(stats, "SELECT page, 'reader'::regrole, current_setting('work_mem') FROM visits")
        == "CREATE ROLE stats;|reader|7MB"
    )
    assert in_redis(queue, "get", "job") == "pending"


def test_server_of_another_user_that_starts_late_is_dumped_and_its_emptied_folder_is_reported(folder, project):
    build_mariadb()
    data = folder / "mysql"
    data.mkdir()
    os.chown(data, 1234, 1234)
    wiki = {**MARIADB, "user": "1234:1234", "volumes": ["../mysql:/var/lib/mysql"], "command": "--pid-file=/tmp/pid"}
    deploy(folder, project, {"wiki": wiki})
    container, task = f"{project.name}-wiki-1", task_for(folder, Stack(project), **without_images("wiki"))
    in_mariadb(container, LEDGER.format(engine="InnoDB") + "; INSERT INTO credit (amount) VALUES (0)")
    docker("stop", container)
    task.take_snapshot([], print)
    docker("start", container)
    task.take_snapshot([], print, is_interim=True)
    full = listed(task).snapshots[-1]
    assert [*newest_manifest(task).dumps] == ["wiki"]

    docker("stop", container)
    docker("run", "--rm", f"--volume={data}:/data", APP["image"], "find", "/data", "-mindepth", "1", "-delete")
    docker("start", container)
    assert [lost.name for lost in task.take_snapshot([], print).emptied] == ["../mysql"]

    replace_mount(folder, task, full, "../mysql")
    assert in_mariadb(container, BALANCE) == "0\t00FF270A"


def test_slow_reader_gets_the_end_of_an_output_and_a_missing_end_is_an_error(folder, project):
    deploy(folder, project, {"app": APP})

    def read(script):
        argv, client = ("sh", "-c", script), Docker().client
        chunks = streams.of_program(client, f"{project.name}-app-1", argv, {}, last_words=b"the end", seconds=60)
        first = next(chunks)
        time.sleep(4)
        return first + b"".join(chunks)

    assert len(read("head -c 1300000 /dev/zero; printf 'the end'; cat")) == 1_300_007
    with pytest.raises(HaopError, match="ended early"):
        read("echo the beginning")


def test_database_that_cannot_be_dumped_keeps_its_files_and_is_reported_until_it_has_a_command(folder, project):
    build_mariadb()
    mongo = {**APP, "command": ["bash", "-c", "exec -a mongod sleep infinity"], "volumes": ["mongo:/data/db"]}
    deploy(
        folder, project, {"wiki": {**MARIADB, "volumes": ["wiki:/var/lib/mysql"]}, "mongo": mongo}, ["wiki", "mongo"]
    )
    in_mariadb(f"{project.name}-wiki-1", "SELECT 1")
    passwords = "ALTER USER root@localhost IDENTIFIED BY 'new', wiki IDENTIFIED BY 'new'"
    docker("exec", f"{project.name}-wiki-1", "mariadb", "--password=of-root", f"--execute={passwords}")
    task = task_for(folder, Stack(project), **without_images("wiki", "mongo"))

    taken = task.take_snapshot([], print)

    wiki, other = sorted(taken.problems, reverse=True)
    assert ("accepts no login" in wiki, "cannot dump its mongod" in other) == (True, True), taken.problems
    assert (taken.files > 100, newest_manifest(task).dumps) == (True, {})

    task.archive.before_snapshot.update(mongo="echo all >/data/db/dump", wiki="echo refused >&2; exit 1")
    (problem,) = task.take_snapshot([], print).problems
    assert problem.endswith("has failed: refused")
    assert newest_manifest(task).file_counts["mongo"] == 1


def container(image, command, environment=()):
    return {"Id": "1", "Config": {"Image": image, "Entrypoint": None, "Cmd": command, "Env": [*environment]}}


@pytest.mark.quick
@pytest.mark.parametrize(
    ("image", "command", "processes", "kinds"),
    [
        ("shop-db", ["mariadbd"], ["bash /usr/local/bin/docker-entrypoint.sh mariadbd"], ["mysql"]),
        ("shop-db", ["--max-connections=5"], ["/sbin/docker-init -- start", "mysqld --max-connections=5"], ["mysql"]),
        ("lscr.io/linuxserver/mariadb", None, ["s6-svscan", "/usr/bin/mariadbd --datadir=/config"], ["mysql"]),
        ("pgvector/pgvector:pg16", ["postgres"], ["postgres", "postgres: checkpointer"], ["postgres"]),
        ("prodrigestivill/postgres-backup-local", None, ["go-cron -s @daily"], []),
        ("prom/mysqld-exporter", None, ["/bin/mysqld_exporter"], []),
        ("mongo:8", ["mongod"], ["mongod --auth"], ["other"]),
        (
            "all-in-one",
            None,
            ["supervisord", "/usr/lib/postgresql/16/bin/postgres -D /data", "redis-server *:6379"],
            ["other"],
        ),
    ],
)
def test_server_is_recognised_by_its_process(image, command, processes, kinds):
    assert [server.kind for server in servers.recognise(processes, container(image, command))] == kinds


@pytest.mark.quick
@pytest.mark.parametrize(
    "command",
    [
        ["redis-server", "--requirepass", "a b"],
        ["--requirepass a b"],
        ["sh", "-c", 'redis-server --requirepass "${SECRET}" --appendonly yes'],
    ],
)
def test_password_of_redis_comes_from_its_command(command):
    (server,) = servers.recognise(["redis-server *:6380"], container("redis", command, ["SECRET=a b"]))
    assert (server.variables["HAOP_PASSWORD"], server.variables["HAOP_PORT"]) == ("a b", "6380")
