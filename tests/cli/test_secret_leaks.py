"""After a cluster's whole lifecycle, the secrets of .env are only in files that no other user can read.

Secrets in Docker's own output are tested in tests/core/compose/test_secrets.py.
"""

import json
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from fnmatch import fnmatch
from pathlib import Path
from urllib.parse import quote

import dotenv
import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from tests import support
from tests.conftest import Haop
from tests.core.compose import stacks

ODD = "@/%+ &=?#"  # characters that a URL must escape
# The files below .haop and the cluster's home that may contain secrets: a pattern and its mode. Files that other users
# could read are in folders of mode 0700.
APPLIED = {"secrets/project.json": 0o600, "secrets/project.env": 0o600, "applied/project/*/.env": 0o600}
SECRET_FILES = {
    "local": {
        "local/*/secrets/passfile": 0o600,
        "local/*/secrets/superuser_password": 0o600,
        "secrets/superuser_password": 0o600,
        **APPLIED,
    },
    # In a folder that no other user can enter; the files are mounted into containers, whose users have other UIDs.
    "compose": {
        "secrets/*/passfile": 0o444,
        "secrets/*/superuser_password": 0o444,
        "secrets/*/owner_password": 0o444,
        "secrets/redis/password": 0o444,
        "secrets/bundle.tar": 0o600,
        "secrets/superuser_password": 0o600,
        **APPLIED,
    },
}


class Transcript:
    """Runs haop and records all its output. Commands with -v, which change something, run in a subprocess."""

    def __init__(self, folder: Path, within: Haop) -> None:
        self.folder = folder
        self.within = within
        self.text = ""
        self.json: dict[str, str] = {}

    def __call__(self, *arguments: str, codes: tuple[int, ...] = (0,)) -> support.CommandResult:
        if arguments[0] == "-v":
            done = stacks.haop_subprocess(self.folder, "-C", "shop", *arguments, seconds=120)
        else:
            done = self.within("-C", "shop", *arguments)
        assert done.code in codes, done.out + done.err
        self.text += done.out + done.err
        if "--json" in arguments:
            self.json[" ".join(arguments)] = done.out
        return done


@contextmanager
def scanning_processes(secrets: dict[str, str]) -> Iterator[dict[str, str]]:
    """Scan the command line and the environment of every process of this machine, repeatedly."""
    found: dict[str, str] = {}
    seen = {"": 0}
    over = threading.Event()

    def scan() -> None:
        while not over.wait(0.2):
            for entry in Path("/proc").glob("[0-9]*"):
                for name in ("cmdline", "environ"):
                    try:
                        shown = (entry / name).read_bytes().decode(errors="replace").replace("\0", " ")
                    except OSError:
                        continue
                    seen[""] += "-m haop" in shown or "postgres" in shown
                    found.update(dict.fromkeys(leaks(shown, secrets), shown))

    watcher = threading.Thread(target=scan)
    watcher.start()
    try:
        yield found
    finally:
        over.set()
        watcher.join()
    assert seen[""] > 10, "the scan saw processes"


def leaks(text: str, secrets: dict[str, str]) -> list[str]:
    """The names of the secrets that the text contains: verbatim, URL-encoded or JSON-escaped."""
    return [
        key
        for key, value in secrets.items()
        if any(form in text for form in (value, quote(value, safe=""), quote(value), json.dumps(value)[1:-1]))
    ]


@pytest.mark.runtimes("local", "compose")  # also Redis and the containers
def test_no_secret_leaks_to_output_files_or_processes(folder: Path, haop: Haop, runtime: str) -> None:
    """Covers up, a drill with failover and rejoin, psql, dsn, and the --json outputs."""
    every = {"log_statement": "all", "log_min_duration_statement": "0", "log_parameter_max_length": "-1"}
    redis = runtime == "compose"
    made = support.make_project(folder / "shop", runtime=runtime, durability="sync", redis=redis, parameters=every)
    root = made.project.root
    env = re.sub("^((?!REDIS).*_PASSWORD=)(.*)", rf"\1'\2{ODD}'", (root / ".env").read_text(), flags=re.MULTILINE)
    (root / ".env").write_text(env)
    cluster = Cluster.of(load(root))
    secrets = {key: value for key, value in dotenv.dotenv_values(root / ".env").items() if value and "PASSWORD" in key}
    assert len(secrets) == (5 if runtime == "local" else 6)
    assert sum(value.endswith(ODD) for value in secrets.values()) == 5
    transcript = Transcript(folder, haop)
    try:
        with scanning_processes(secrets) as shown:
            transcript("-v", "up", "--json")
            transcript("-v", "psql", "-c", "CREATE TABLE fruit ()")
            report = transcript("-v", "drill", "failover", "--yes", "--json")
            assert json.loads(report.out)["new_primary"] == "db2"
            for command in (
                ("status",),
                ("status", "--json"),
                ("events",),
                ("events", "--json"),
                ("logs",),
                ("logs", "--json"),
                ("render", "--check", "--json"),
                ("dsn",),
                ("dsn", "--json"),
                ("rejoin", "db1", "--dry-run", "--json"),
            ):
                transcript(*command)
            transcript("failover", "--dry-run", "--json", codes=(2,))
        assert shown == {}
        assert leaks(transcript.text, secrets) == []
        assert "statement: " in transcript.text, "every statement is logged"
        assert "CREATE TABLE fruit" in transcript.text
        assert "SCRAM-SHA-256$" not in transcript.text, "and none that makes a role"
        assert len(transcript.json) == 9
        assert '"action": "drill failover kill"' in transcript.json["events --json"]
        assert_files_are_clean(cluster, secrets)
        if runtime == "compose":
            for service in stacks.services(cluster):
                seen = stacks.log(cluster, service) + stacks.docker("inspect", stacks.container(cluster, service))
                assert leaks(seen, secrets) == [], service
        assert_traceback_has_no_secret(cluster, secrets)
    finally:
        support.destroy(cluster)


def assert_files_are_clean(cluster: Cluster, secrets: dict[str, str]) -> None:
    """Check the project folder, including the data directories of local nodes."""
    root, allowed = cluster.project.root, SECRET_FILES[cluster.project.spec.runtime]
    wanted = {form.encode() for value in secrets.values() for form in (value, quote(value, safe=""))}
    used, scanned = set(), 0
    records = cluster.project.records
    for path in {*root.rglob("*"), *records.rglob("*")}:
        if not path.is_file() or path == root / ".env":
            continue
        scanned += 1
        content = path.read_bytes()
        if not any(secret in content for secret in wanted):
            continue
        name = str(path.relative_to(records if path.is_relative_to(records) else cluster.project.dot_haop))
        pattern = next((pattern for pattern in allowed if fnmatch(name, pattern)), None)
        assert pattern, f"{path} holds a secret"
        used.add(pattern)
        assert path.stat().st_mode & 0o777 == allowed[pattern], path
        assert allowed[pattern] == 0o600 or path.parent.stat().st_mode & 0o777 == 0o700, path.parent
    assert used == set(allowed), "a pattern that matches no secret need not be allowed"
    assert (root / ".env").stat().st_mode & 0o777 == 0o600
    assert list((cluster.project.dot_haop / "drills").glob("*.json"))
    assert scanned > (1000 if cluster.project.spec.runtime == "local" else 15)


BUG = """
import sys
from haop.cli.app import main
from haop.core.engines.streaming.engine import StreamingEngine

def observe(self):
    secrets, password, services = self.secrets, self.secrets.database_password, self.services()
    raise ZeroDivisionError(f"a bug beside {secrets} {self.accounts.admin} {self.accounts.application} {services}")

StreamingEngine.observe = observe
sys.argv = ["haop", "-C", sys.argv[1], "status"]
main()
"""


def assert_traceback_has_no_secret(cluster: Cluster, secrets: dict[str, str]) -> None:
    """A traceback with passwords among the local variables, and with everything that holds one in its message."""
    argv = (sys.executable, "-c", BUG, str(cluster.project.root))
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 1
    assert "Traceback" in done.stderr
    for word in ("ZeroDivisionError", "Secrets(", "Login(", "Service("):
        assert word in done.stderr
    assert leaks(done.stdout + done.stderr, secrets) == []


@pytest.mark.quick
def test_leak_search_finds_encoded_secrets() -> None:
    found: Callable[[str], list[str]] = lambda text: leaks(text, {"KEY": "a@b/c d"})  # noqa: E731 - short for six lines
    for text in ("x a@b/c d y", "postgresql://shop:a%40b%2Fc%20d@db1", "a%40b/c%20d"):
        assert found(text) == ["KEY"]
    assert found("a@b") == []
