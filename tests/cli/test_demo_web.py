"""`haop demo --web`: the application serves its pages during the drill, and stops with the demo."""

import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.addons.web import demo
from haop.core.runtimes.local.processes import port_holder
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop

HAOP = (sys.executable, "-m", "haop")
pytestmark = [
    pytest.mark.usefixtures("default_ports"),
    pytest.mark.skipif(not support.installed_majors(), reason="PostgreSQL is not on this machine"),
]


@contextmanager
def running_demo(folder: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    """Run `haop demo --web` in a subprocess, with its temporary folder inside the test's."""
    environment = {**os.environ, "TMPDIR": str(folder), "PYTHONUNBUFFERED": "1"}
    argv = (*HAOP, "demo", "--web", *options)
    with subprocess.Popen(
        argv,
        env=environment,
        cwd=folder,
        text=True,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as process:
        try:
            yield process
        finally:
            if process.poll() is None:  # the test failed
                process.send_signal(signal.SIGINT)
                process.communicate(timeout=60)


def port_in(output: str) -> int:
    found = re.search(r"http://127\.0\.0\.1:(\d+)/live/", output)
    assert found, output
    return int(found[1])


def test_keep_prints_the_cleanup_command_last(folder: Path) -> None:
    with running_demo(folder, "--keep") as process:
        output, _ = process.communicate(timeout=120)
    last = output.strip().splitlines()[-1]
    script = last.partition("to remove it: ")[2]
    try:
        assert process.returncode == 0, output
        with urllib.request.urlopen(f"http://127.0.0.1:{port_in(output)}/", timeout=10) as answer:
            assert answer.status == 200
        (secret,) = folder.glob("haop-demo-*/.haop/web/database_url")
        assert secret.stat().st_mode & 0o077 == 0
        assert secret.parent.stat().st_mode & 0o077 == 0
        assert re.fullmatch(r"kill \d+; haop -C \S+ down --volumes", script)
    finally:
        ended = f"{script.replace('haop -C', f'{shlex.quote(sys.executable)} -m haop -C')} --yes"
        subprocess.run(("sh", "-c", ended), cwd="/", check=True, capture_output=True, timeout=60)
    wait_until(lambda: not port_holder(port_in(output)), deadline=20, waiting_for="the application to end")
    assert support.processes_in(folder) == []


@pytest.mark.quick
def test_demo_is_refused_without_django_or_gunicorn(folder: Path, haop: Haop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    monkeypatch.setattr(demo, "find_spec", lambda _: None)
    done = haop("demo", "--web")
    assert (done.code, done.out) == (2, "")
    assert done.err == (
        "error: the demo application needs Python packages that are not installed: django, gunicorn, redis\n"
        "hint:  pipx inject haop django psycopg-pool gunicorn redis"
        " (without pipx: pip install django psycopg-pool gunicorn redis)\n"
    )
    assert list(folder.iterdir()) == []


def test_demo_has_no_failed_requests_and_leaves_only_its_report(folder: Path) -> None:
    environment = {**os.environ, "TMPDIR": str(folder)}
    argv = (sys.executable, "-m", "haop", "demo", "--web")
    done = subprocess.run(argv, env=environment, cwd=folder, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    counts = re.search(r"(\d+) page requests during the drill; (\d+) failed", done.stdout)
    assert counts, done.stdout
    assert int(counts[1]) > 10
    assert int(counts[2]) == 0
    assert "http://127.0.0.1:" in done.stdout
    (page,) = folder.iterdir()
    assert f"the drill's page, for a browser: {page}" in done.stdout
    assert "writer 1</b>" in page.read_text()
    assert support.processes_in(folder) == []


@pytest.mark.quick
def test_web_demo_is_refused_on_compose(haop: Haop, folder: Path) -> None:
    done = haop("demo", "--web", "--runtime", "compose")
    assert done.code == 2
    assert "--web works only with --runtime local" in done.err
    assert list(folder.iterdir()) == []
