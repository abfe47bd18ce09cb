"""Fuzzes haop.toml, .env and the command line: no input causes a traceback or an undocumented exit code.

The projects never ran, and must not start: code that starts servers or waits indefinitely is stubbed.
"""

import json
import os
import random
import re
import sys
import time
import tomllib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import typer.main
from hypothesis import HealthCheck, example, given, seed, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

from haop.addons.connect import psql
from haop.cli.app import app
from haop.cli.output import console
from haop.clients.postgres import binaries
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.errors import HaopError
from haop.features import sidecar_kinds
from haop.model.config.spec import ClusterSpec
from haop.system import priority
from tests.conftest import RUNTIMES, SEED

CODES = {0, 1, 2, 3, 4, 5, 130}
pytestmark = pytest.mark.quick
FUZZED = settings(
    max_examples=20,  # each run draws others, from its seed
    deadline=None,
    database=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow, HealthCheck.large_base_example],
)


@dataclass(frozen=True)
class Project:
    """A project that never ran, as it was written."""

    root: Path
    toml: str
    env: str


def invoke(where: Path, *arguments: str) -> None:
    """Run haop in this process, and check its exit code."""
    before = Path.cwd()
    os.chdir(where)
    try:
        done = CliRunner().invoke(app, [*arguments])
    finally:
        os.chdir(before)
    if done.exception and not isinstance(done.exception, SystemExit):
        raise done.exception
    assert done.exit_code in CODES, done.output
    assert "Traceback" not in done.output


def starts_nothing(*_arguments: object, **_words: object) -> None:
    raise HaopError("a fuzz starts no servers")


def interrupted(seconds: float, really: Callable[[float], None] = time.sleep) -> None:
    """Simulates Ctrl-C for commands that run until interrupted: logs --follow, status --watch, waits."""
    if sys._getframe(1).f_globals["__name__"].startswith("haop"):
        raise KeyboardInterrupt
    really(seconds)


@pytest.fixture
def projects(folder: Path, no_docker: None, monkeypatch: pytest.MonkeyPatch) -> dict[str, Project]:
    """A project for each runtime, several folders deep: the fuzzer may generate "..", and `init` writes."""
    found = {}
    for runtime in RUNTIMES:
        root = folder / "a" / "b" / "c" / "d" / runtime
        done = CliRunner().invoke(app, ["init", str(root), "--runtime", runtime, "--first-port", "20100"])
        assert done.exit_code == 0, done.output
        toml = re.sub(r"^# (\[+[\w.]+\]+|\w+ = )", r"\1", (root / "haop.toml").read_text(), flags=re.MULTILINE)
        # [web] has an image or a build, [monitoring] excludes [notify]; user and programs are those of this machine.
        toml = re.sub(
            r"^((build|user|bindir|init_scripts|sync_strict) = |\[notify\]).*\n", "", toml, flags=re.MULTILINE
        )
        ClusterSpec.from_toml(tomllib.loads(toml), sidecar_kinds())
        found[runtime] = Project(root, toml, (root / ".env").read_text())
    for runtime_class in (LocalRuntime, ComposeRuntime):
        for method in ("create", "start"):
            monkeypatch.setattr(runtime_class, method, starts_nothing)
    monkeypatch.setattr(time, "sleep", interrupted)
    monkeypatch.setattr(priority, "raise_priority", starts_nothing)  # the first step of a guard
    monkeypatch.setattr(os, "execve", starts_nothing)  # A guard would replace this process with its own copy of haop.
    monkeypatch.setattr(console, "start_following", lambda: None)  # the test runner's stream has no file descriptor
    # Only psql interprets psql's arguments.
    monkeypatch.setattr(psql, "run_in_terminal", lambda *_arguments, **_words: 2)
    # The installed binaries do not change, and inspecting them would take most of the time.
    monkeypatch.setattr(binaries, "_inspect", cache(binaries._inspect))
    monkeypatch.setattr(binaries, "has_tls", cache(binaries.has_tls))
    monkeypatch.setenv("HOME", str(folder))
    return found


# --- Mutations

ODD = (
    "",
    "0",
    "-1",
    "1e400",
    "nan",
    "-inf",
    "99999999999999999999",
    "1979-05-27T07:32:00Z",
    "07:32:00",
    "[]",
    "[[]]",
    "{}",
    "{a = 1}",
    "true",
    '""',
    '"\\u0000"',
    '"../../x"',
    '"/"',
    "'a\"b'",
    '"a\\nb"',
    '"${HOME}"',
    '"ünï"',
    "'''x'''",
    '"' + "x" * 3000 + '"',
    '"postgres"',
    '"pg_x"',
    '"10x"',
    "0x10",
    "1_0",
    '"\\ud83d"',
    "[1, 'a', {}]",
    "\x00",
    "\ufeff",
)
PRINTABLE = st.text(max_size=40).map(lambda text: json.dumps(text, ensure_ascii=False))  # a string of TOML, mostly
ANYTHING = st.one_of(
    PRINTABLE, st.sampled_from(ODD), st.integers(-2, 70_000).map(str), st.floats().map(str), st.text(max_size=40)
)
VALUE = 2  # in the list below
HOW = st.sampled_from((*(VALUE,) * 12, *range(10)))


def mutated_line(line: str, text: str, how: int) -> list[str]:
    """The line after mutation number `how`."""
    key, equals, value = line.partition("=")
    cut = len(text) % (len(line) + 1)
    return [
        [],
        [line, line],
        [f"{key}{equals}{text}"],
        [f"{text}{equals}{value}"],
        [line[:cut] + text + line[cut:]],
        [line[:cut]],
        [line, text],
        [f"[{text}]", line],
        [f"{key}x{equals}{value}"],
        [line.replace('"', "", 1)],
    ][how]


@st.composite
def mutations(draw: Callable[[st.SearchStrategy[Any]], Any]) -> Callable[[str], bytes]:
    """A function that corrupts a valid text: it changes a few lines, swaps two, or adds random bytes."""
    edits = draw(st.lists(st.tuples(st.integers(0, 200), ANYTHING, HOW), min_size=1, max_size=3))
    swap = draw(st.integers(0, 9)) == 0
    garbage: bytes | None = draw(st.binary(max_size=200)) if draw(st.integers(0, 19)) == 0 else None

    def mutate(text: str) -> bytes:
        if garbage is not None:
            return garbage if swap else text.encode() + garbage
        lines = text.splitlines()
        settings_at = [i for i, line in enumerate(lines) if line.strip() and not line.startswith("#")]
        for number, replacement, how in edits:
            at = settings_at[number % len(settings_at)]
            lines[at] = "\n".join(mutated_line(lines[at], replacement, how))
        if swap:
            one, other = settings_at[edits[0][0] % len(settings_at)], settings_at[edits[-1][0] * 7 % len(settings_at)]
            lines[one], lines[other] = lines[other], lines[one]
        return bytes("\n".join(lines), "utf-8", "surrogatepass") + b"\n"

    return mutate


COMMANDS = st.sampled_from(
    (
        ("status", "--json"),
        ("up",),
        ("render",),
        ("render", "--check"),
        ("dsn",),
        ("dsn", "--format", "django", "--show-password"),
        ("dsn", "--from", "network", "--format", "npgsql"),
        ("events",),
        ("logs",),
        ("down",),
        ("failover", "--yes"),
        ("rejoin", "db1", "--yes"),
        ("psql", "db1"),
        ("drill", "failover", "--yes"),
    )
)


@seed(SEED)
@FUZZED
@given(mutate=mutations(), command=COMMANDS)
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_fuzzed_haop_toml_causes_no_traceback(
    projects: dict[str, Project], runtime: str, mutate: Callable[[str], bytes], command: tuple[str, ...]
) -> None:
    project = projects[runtime]
    (project.root / "haop.toml").write_bytes(mutate(project.toml))
    (project.root / ".env").write_text(project.env)
    invoke(project.root, *command)


@seed(SEED)
@FUZZED
@given(mutate=mutations(), command=COMMANDS, runtime=st.sampled_from(RUNTIMES))
def test_fuzzed_env_causes_no_traceback(
    projects: dict[str, Project], runtime: str, mutate: Callable[[str], bytes], command: tuple[str, ...]
) -> None:
    project = projects[runtime]
    (project.root / ".env").write_bytes(mutate(project.env))
    invoke(project.root, *command)


@cache
def commands() -> dict[tuple[str, ...], list[str]]:
    """Every command with its options, except the demo, which starts a cluster, and the list of all projects here."""

    def walk(command: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], list[str]]]:
        yield path, [option for parameter in command.params for option in parameter.opts if option.startswith("-")]
        for name, child in getattr(command, "commands", {}).items():
            if (*path, name) not in {("demo",), ("list",)}:
                yield from walk(child, (*path, name))

    found = dict(walk(typer.main.get_command(app), ()))
    # These write into the user's shell.
    found[()] = [option for option in found[()] if "completion" not in option]
    return found


GOOD = (
    "db1",
    "db2",
    "local",
    "compose",
    "10m",
    "1",
    "15",
    "18",
    "sync",
    "libpq",
    "jdbc",
    "network",
    "kill",
    "error",
    "..",
)
WORD = st.one_of(
    st.sampled_from(GOOD),
    st.sampled_from(GOOD),
    st.sampled_from(("--", "-", "", "-1", "--yes", "up", "events")),
    # No slash: `init` and -C stay in the test's folder.
    st.text(st.characters(exclude_characters="/\0", exclude_categories=["Cs"]), max_size=12),
)


@st.composite
def lines(draw: Callable[[st.SearchStrategy[Any]], Any]) -> list[str]:
    """A command line: global options, a command, its options and arguments; sometimes a misplaced word."""
    known = commands()
    path = draw(st.sampled_from(sorted(known)))
    options = st.one_of(st.sampled_from(known[path] or ["--help"]), st.sampled_from(known[path] or ["--json"]), WORD)
    before = draw(st.lists(st.sampled_from(("-q", "-v", "--quiet", "--verbose")), max_size=1))
    wrong = draw(st.lists(WORD, min_size=1, max_size=2)) if draw(st.integers(0, 9)) == 0 else []
    return [*before, *wrong, *path, *draw(st.lists(options, max_size=5))]


@seed(SEED)
@FUZZED
@given(line=lines(), runtime=st.sampled_from(RUNTIMES))
@example(line=["logs", "--follow"], runtime="local")
def test_fuzzed_arguments_cause_no_traceback(projects: dict[str, Project], runtime: str, line: list[str]) -> None:
    project = projects[runtime]
    random.seed(SEED)
    (project.root / "haop.toml").write_text(project.toml)
    (project.root / ".env").write_text(project.env)
    invoke(project.root, *line)
