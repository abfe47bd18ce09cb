"""`haop restore file --replace` under a running application. The tests share the stack."""

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
from contextlib import contextmanager

import pytest

from haop.system.waiting import wait_until
from tests.backup.files.application import described, fill, uploads, write
from tests.steps.protect.stack import DATA, HAOP, plain

pytestmark = pytest.mark.timeout(900)

# Like many servers it keeps its connection, and a stop leaves the -wal file.
SERVER = """
import sqlite3, sys, time
database = sqlite3.connect(sys.argv[1], isolation_level=None)
database.executescript('''PRAGMA journal_mode = wal;
    CREATE TABLE IF NOT EXISTS notes AS
        WITH RECURSIVE g(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM g WHERE id < 2000) SELECT id FROM g;
    PRAGMA wal_checkpoint(truncate)''')
time.sleep(9999)
"""
CLIENT = "import sqlite3, sys; print(*sqlite3.connect(sys.argv[1], isolation_level=None).execute(sys.argv[2]))"
FILES = {"web": "/state/app.db", "single": "/single.db"}
GOOD = ("--to-name", "good")
SLEEPER = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True}


def sqlite(stack, statement, service="web"):
    return stack.docker("compose", "exec", service, "python3", "-c", CLIENT, FILES[service], statement)


def notes(stack, service="web"):
    def count():
        query = ("python3", "-c", CLIENT, FILES[service], "SELECT count(*) FROM notes")
        return stack.docker("compose", "exec", service, *query, code=None).strip("(,)")

    return int(wait_until(count, deadline=30, waiting_for="the table"))


def started(stack):
    """Return when each running service was started."""
    containers = json.loads(stack.docker("inspect", *stack.docker("compose", "ps", "--quiet").split()))
    return {each["Config"]["Labels"]["com.docker.compose.service"]: each["State"]["StartedAt"] for each in containers}


@contextmanager
def restarting(stack, *services):
    before = started(stack)
    yield
    after = started(stack)
    assert (after.keys(), {name for name in before if after[name] != before[name]}) == (before.keys(), {*services})


def replace(stack, path, *target, code=0):
    return stack.haop("restore", "file", str(path), *target or GOOD, "--replace", "--yes", code=code)


def kept(stack, said):
    inner, volume, path = re.search(r"are kept as (?:(?:(\S+) in )?the volume ([^\s;]+)|([^\s;]+))", said).groups()
    return stack.volume(volume) / (inner or "") if volume else stack.folder / path


@pytest.fixture(scope="module")
def stack():
    with plain(volumes=[f"./database:{DATA}"]) as made:
        made.media, made.key = made.folder.parent / "media", write(made.folder.parent / "licence.key", "valid")
        fill(made.media)
        write(made.folder / "src/manage.py", "version 1")
        write(made.folder / "single.db", "")
        mounts = {"web": ["state:/state"], "single": ["./single.db:/single.db"]}
        services = {
            name: {**SLEEPER, "image": "python:3.15-slim", "command": ["python3", "-c", SERVER, file]}
            | {"volumes": mounts[name]}
            for name, file in FILES.items()
        }
        services["app"] = SLEEPER | {"volumes": ["uploads:/uploads", "./src:/src", f"{made.media}:/media"]}
        services["proxy"] = SLEEPER | {"volumes": ["uploads:/uploads:ro", f"{made.key}:/licence.key:ro"]}
        document = {"services": {"db": made.service, **services}, "volumes": {"state": {}, "uploads": {}}}
        (made.folder / "compose.yaml").write_text(json.dumps(document))
        made.up()
        fill(uploads(made))
        assert (notes(made), notes(made, "single")) == (2000, 2000)
        made.protect("--backup-files", "--exclude", "./logs", "--exclude", "state/*-wal")
        made.haop("restore-point", "good")
        made.uploads = described(uploads(made))
        yield made


@pytest.mark.parametrize("path", ["state", "state/app.db"])
def test_sqlite_has_the_rows_of_the_snapshot_and_the_kept_file_those_of_today(stack, path):
    sqlite(stack, "DELETE FROM notes WHERE id > 10")

    with restarting(stack, "web"):
        former = kept(stack, replace(stack, path))

    assert notes(stack) == 2000
    file = former / "app.db" if former.is_dir() else former
    assert stack.run(HAOP[0], "-c", CLIENT, str(file), "SELECT count(*) FROM notes").stdout == "(10,)\n"


def test_deleted_sqlite_file_does_not_return_beside_a_later_journal(stack):
    sqlite(stack, "DELETE FROM notes WHERE id > 10")
    stack.docker("compose", "stop", "web")
    (file := stack.volume(f"{stack.name}_state") / "app.db").unlink()

    step = stack.haop("restore", "file", "state/app.db", *GOOD, "--json")["outcome"]["next_step"]

    assert not file.exists()
    assert "not started: web" in stack.haop(*shlex.split(step.rpartition(": haop ")[2]), "--yes")
    assert "web" not in started(stack)
    stack.docker("compose", "start", "web")
    assert notes(stack) == 2000


def test_journal_in_the_container_of_a_mounted_sqlite_file_is_refused_until_that_container_is_gone(stack):
    sqlite(stack, "DELETE FROM notes WHERE id > 10", "single")
    assert "docker compose rm --stop single" in replace(stack, "./single.db", code=2)
    stack.docker("compose", "rm", "--stop", "--force", "single")
    replace(stack, "./single.db")
    stack.up()
    assert notes(stack, "single") == 2000


@pytest.mark.parametrize(("name", "services"), [("uploads", ["app", "proxy"]), ("media", ["app"])])
def test_volume_and_folder_are_as_in_the_snapshot_and_the_kept_ones_as_today(stack, name, services):
    folder = uploads(stack) if name == "uploads" else stack.media
    before = described(folder)
    write(folder / "later/upload.png", "later")
    (folder / "hard link").write_text("defaced")
    (folder / "empty").rmdir()
    os.chown(folder, 0, 0)
    folder.chmod(0o777)
    today = described(folder)

    with restarting(stack, *services):
        former = kept(stack, replace(stack, name if name == "uploads" else folder))

    assert (described(folder), described(former)) == (before, today)


def test_container_sees_a_mounted_file_that_was_replaced(stack):
    stack.key.write_text("expired")
    with restarting(stack, "proxy"):
        assert kept(stack, replace(stack, stack.key)).read_text() == "expired"
    assert stack.docker("compose", "exec", "proxy", "cat", "/licence.key") == "valid"


def test_empty_volume_and_folder_are_filled_without_the_option(stack):
    for path in (*uploads(stack).iterdir(), *(stack.folder / "src").iterdir()):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    (uploads(stack) / "empty").mkdir()  # as from an image
    os.chown(uploads(stack), 0, 0)

    with restarting(stack):
        for path in ("uploads", "./src"):
            assert stack.haop("restore", "file", path, *GOOD, "--json")["outcome"]["next_step"] is None

    assert described(uploads(stack)) == stack.uploads
    assert stack.docker("compose", "exec", "app", "cat", "/src/manage.py") == "version 1"


def test_refusals_and_a_dry_run_change_nothing(stack):
    file = write(uploads(stack) / "today", "yes")
    with restarting(stack):
        assert "--yes" in stack.haop("restore", "file", "uploads", *GOOD, "--replace", code=2)
        assert "stop app, proxy" in replace(stack, "uploads", *GOOD, "--dry-run")
        assert "PostgreSQL's data" in replace(stack, "./database", code=2)
        assert "belongs to haop" in replace(stack, stack.project / "haop.toml", code=2)
        assert "has no such path" in replace(stack, "uploads/today", code=2)
        name, mount = f"{stack.name}-job", f"--volume={stack.name}_uploads:/uploads"
        stack.docker(
            "run", "--detach", "--rm", "--network=none", "--name", name, mount, SLEEPER["image"], "sleep", "999"
        )
        assert f"docker stop {name}" in replace(stack, "uploads", code=2)
        stack.docker("kill", name)
    file.unlink()
    assert described(uploads(stack)) == stack.uploads


def test_error_in_the_middle_puts_the_present_files_back_and_starts_the_containers(stack):
    file, volumes = write(uploads(stack) / "zebra", "today"), stack.docker("volume", "ls", "-qf", f"name={stack.name}")
    before = described(uploads(stack))
    stack.run("chattr", "+i", str(file))
    try:
        with restarting(stack, "app", "proxy"):
            assert "was not replaced" in replace(stack, "uploads", code=1)
    finally:
        stack.run("chattr", "-i", str(file))
    assert described(uploads(stack)) == before
    assert stack.docker("volume", "ls", "-qf", f"name={stack.name}") == volumes


@pytest.mark.parametrize(
    ("number", "command"), [(signal.SIGINT, None), (signal.SIGKILL, "up"), (signal.SIGKILL, "again")]
)
def test_interrupted_replacement_leaves_one_whole_state_and_the_containers_run_again(stack, number, command):
    write(uploads(stack) / "today", "yes")
    today, argv = described(uploads(stack)), (*HAOP, "restore", "file", "uploads", *GOOD, "--replace", "--yes")

    with restarting(stack, "app", "proxy"):
        with subprocess.Popen(argv, cwd=stack.folder, stderr=subprocess.DEVNULL) as haop:
            wait_until(lambda: {"app", "proxy"}.isdisjoint(started(stack)), deadline=120, waiting_for="the stop")
            haop.send_signal(number)
        if command:
            assert "which has stopped app, proxy" in stack.haop("status", code=3)
            stack.haop("up", "--yes") if command == "up" else replace(stack, "uploads")

    assert described(uploads(stack)) in ([stack.uploads] if command == "again" else [stack.uploads, today])
    assert "interrupted" not in stack.problems(None)


def test_compose_folder_is_replaced_around_the_database_haops_folder_and_excluded_files(stack):
    write(stack.folder / "src/manage.py", "version 2")
    later, log = write(stack.folder / "src/0002.py", "a migration"), write(stack.folder / "logs/app.log", "started")
    orders, secrets = stack.write(), (stack.project / ".env").read_text()
    stack.docker("compose", "rm", "--stop", "--force", "single")

    with restarting(stack, "app"):
        former = kept(stack, said := replace(stack, "."))

    assert "docker compose up" in said
    assert stack.docker("compose", "exec", "app", "cat", "/src/manage.py") == "version 1"
    assert (later.exists(), log.exists(), (former / "src/0002.py").exists()) == (False, True, True)
    assert {"database", stack.project.name, "logs"}.isdisjoint(each.name for each in former.iterdir())
    assert (stack.write(), (stack.project / ".env").read_text()) == (orders + 1, secrets)


def test_folder_from_before_an_adoption_keeps_the_override(stack):
    stack.haop("adopt", "db", "--yes")
    configuration = stack.docker("compose", "config")
    with restarting(stack, "app"):
        replace(stack, ".")
    assert stack.docker("compose", "config") == configuration
    assert "primary" in stack.haop("status", code=None)
