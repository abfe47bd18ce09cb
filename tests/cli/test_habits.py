"""Commands as people type them for docker compose and psql; the list of commands; errors with --json."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import typer.main
from rich.console import Console

from haop.cli.app import app
from haop.cli.output import status as tables
from haop.core.cluster import Cluster
from haop.core.operations.status import Assessment
from haop.model.finding import Finding, Severity
from haop.system.waiting import wait_until
from tests import support
from tests.cli.sample_status import status
from tests.conftest import Haop

HAOP = (sys.executable, "-m", "haop")
REQUIRED = {
    "rejoin": ("db1",),
    "rebuild": ("db1",),
    "drill run": ("kill",),
    "undo": ("0/1",),
    "restore rows": ("orders", "--where", "id = 1"),
    "restore table": ("orders", "--latest"),
    "restore file": ("uploads",),
    "restore machine": ("--production",),
}


def commands(command: Any = None, words: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    command = command or typer.main.get_command(app)
    yield words, command
    for name, child in getattr(command, "commands", {}).items():
        yield from commands(child, (*words, name))


WITH_JSON = [" ".join(words) for words, each in commands() if any("--json" in option.opts for option in each.params)]


@pytest.mark.quick
@pytest.mark.parametrize(
    ("typed", "form"),
    [
        ("start", "haop up"),
        ("stop db1", "haop down"),
        ("exec db1 psql", "haop psql NODE"),
        ("config", "haop render --check"),
        ("-f compose.yaml up", "haop -C DIR"),
        ("up db1", "haop restart NODE"),
        ("up -d --build", "omit it"),
        ("up --remove-orphans", "haop up --prune"),
        ("down -v db1 --yes", "the whole cluster"),
        ("ps --format json", "haop status --json"),
        ("ps -q", "haop status --json"),
        ("logs --no-color", "NO_COLOR=1"),
        ("status -C shop", "haop -C DIR status"),
        ("drill list -v", "haop -v drill list"),
        ("drill kill", "haop drill run NAME"),
        ("restore orders", "haop restore --help"),
        ("restore cluster --table orders", "haop restore table NAME"),
        ("guard start", "haop up"),
        ("guard logs", "haop logs --node guard"),
        ("psql -h localhost -c SELECT", "haop psql NODE"),
        ("psql -p5432", "haop psql NODE"),
        ("psql --nonsense", "haop psql '-?'"),
        ("switchover db1 --to db2", "only the one"),
    ],
)
def test_error_names_the_form_of_haop(haop: Haop, typed: str, form: str) -> None:
    done = haop(*typed.split())
    assert (done.code, done.out) == (2, "")
    assert form in done.err.partition("\nhint:  ")[2], done.err


@pytest.mark.quick
def test_version_and_help_are_commands(haop: Haop) -> None:
    assert haop("version") == haop("--version")
    assert haop("help") == haop("--help")
    assert haop("help", "drill", "show") == haop("drill", "show", "--help")


@pytest.mark.quick
def test_help_begins_with_the_steps_of_the_readme_and_gives_commands_a_task(haop: Haop) -> None:
    sections = {
        title: [line.split()[0] for line in lines if line[2] != " "]
        for title, *lines in map(str.splitlines, haop("--help").out.split("\n\n"))
    }
    titles = [*sections]
    steps, restores, tour = (sections[title] for title in titles[titles.index("Options:") + 1 :][:3])
    assert steps == ["protect", "adopt", "follow", "move"]
    assert {"backup", "restore", "undo"} <= {*restores}
    assert tour == ["init", "up", "status", "drill", "logs"]
    assert sorted(sections["Other commands:"]) == ["demo", "version"]


@pytest.mark.quick
@pytest.mark.parametrize("width", [40, 60, 80, 200])
def test_help_cuts_no_summary(width: int) -> None:
    for words, group in commands():
        if hasattr(group, "commands"):
            parent = typer.Context(group) if words else None
            text = "".join(group.get_help(typer.Context(group, parent=parent, terminal_width=width)).split())
            for name, child in group.commands.items():
                sentence = " ".join(child.help.split()).partition(". ")[0]
                assert name + "".join(sentence.split()) in text


@pytest.mark.quick
@pytest.mark.parametrize("command", WITH_JSON)
def test_json_reports_a_usage_error(haop: Haop, command: str) -> None:
    done = haop(*command.split(), "--nonsense", "--json")
    document = json.loads(done.out)
    assert (done.code, document["schema"], document["exit_code"]) == (2, "haop.error/1", 2)
    assert "--nonsense" in document["error"]


@pytest.mark.quick
@pytest.mark.parametrize(
    "command", sorted(set(WITH_JSON) - {"adopt", "backup", "protect", "copy", "explain", "list", "report"})
)
def test_json_reports_a_bad_configuration(haop: Haop, folder: Path, command: str) -> None:
    (folder / "haop.toml").write_text("[cluster")
    done = haop(*command.split(), *REQUIRED.get(command, ()), "--json")
    document = json.loads(done.out)
    assert (done.code, document["exit_code"]) == (2, 2)
    assert "haop.toml" in document["error"]
    assert document["error"] in done.err


@pytest.mark.quick
def test_json_of_one_command_does_not_reach_the_next(haop: Haop) -> None:
    assert json.loads(haop("--json", "status").out)["hint"].endswith("haop status --json")
    assert haop("status", "--json", "--help").code == 0
    assert haop("status").out == ""


@pytest.mark.quick
def test_json_has_one_document_if_a_command_prints_its_own_and_fails(haop: Haop, folder: Path) -> None:
    support.make_project(folder / "shop")
    done = haop("-C", "shop", "check", "--json")
    document = json.loads(done.out)
    assert (done.code, document["schema"], document["exit_code"]) == (4, "haop.check/1", 4)
    assert document["error"] in done.err


@pytest.mark.quick
def test_errors_are_shown_above_information() -> None:
    """`status --watch` joins findings of two ages, which are not in order."""
    spec, seen = status()
    findings = tuple(Finding(severity=each, code="x", message="seen") for each in reversed(Severity))
    console = Console(width=160, color_system=None)
    with console.capture() as capture:
        console.print(tables.status(spec, Assessment(seen.status, findings, seen.health, {})))
    assert capture.get().splitlines()[-3:] == ["error: seen", "warning: seen", "info: seen"]


# --- On a running cluster


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with support.folder() as path, support.running(support.make_project(path / "shop", runtime=runtime)) as cluster:
        yield cluster


@pytest.fixture
def in_shop(shop: Cluster, haop: Haop) -> Haop:
    """Runs a command on the cluster, within this process."""
    return partial(haop, "-C", str(shop.project.root))


def run(shop: Cluster, *arguments: str, stdin: str = "", **environment: str) -> support.CommandResult:
    done = subprocess.run(
        (*HAOP, *arguments),
        cwd=shop.project.root,
        env=os.environ | environment,
        input=stdin,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    return support.CommandResult(done.returncode, done.stdout, done.stderr)


def entries(in_shop: Haop, *arguments: str) -> list[dict[str, str]]:
    done = in_shop("logs", "--json", *arguments)
    assert done.code == 0, done.err
    return [json.loads(line) for line in done.out.splitlines()]


def warn(shop: Cluster, *texts: str) -> None:
    for text in texts:
        support.sql(shop, "db1", f"DO $$BEGIN RAISE WARNING '{text}'; END$$")
    wait_until(
        lambda: any(texts[-1] in line.message for line in shop.runtime.logs(["db1"])), deadline=30, waiting_for="log"
    )


def test_compose_words_work_and_down_v_asks(in_shop: Haop) -> None:
    assert in_shop("up", "-d", "--wait").code == 0
    refused = in_shop("down", "-v")
    assert refused == in_shop("down", "--volumes")
    assert (refused.code, "Delete all data" in refused.err) == (2, True)
    assert json.loads(in_shop("ps", "-a", "--json").out)["primary"] == "db1"
    assert json.loads(in_shop("switchover", "db2", "--dry-run", "--json").out)["new_primary"] == "db2"
    assert "db7" in json.loads(in_shop("switchover", "db7", "--json").out)["error"]
    assert in_shop("drill", "show") == in_shop("drill", "show", "last")


@pytest.mark.runtimes("compose")  # Docker keeps the logs; test_commands.py reads those of processes
def test_logs_take_names_a_tail_and_an_end(shop: Cluster, in_shop: Haop) -> None:
    warn(shop, "one", "two", "three")
    last = entries(in_shop, "db1", "--level", "warning", "-n", "2")
    assert [each["message"].splitlines()[0] for each in last] == ["two", "three"]
    assert {each["node"] for each in entries(in_shop, "db2", "--tail", "all")} == {"db2"}
    assert (len(entries(in_shop, "--tail=3")), entries(in_shop, "--tail", "0")) == (3, [])
    assert entries(in_shop, "--until", "1h") == []
    followed = run(shop, "logs", "--json", "-f", "-n", "5", "--until", "1h")
    assert (followed.code, followed.out) == (0, "")
    assert entries(in_shop, "db1", "--level", "warning", "--until", "0s", "-n", "2") == last
    assert in_shop("events", "--until", "1h").out == ""
    assert datetime.fromisoformat(in_shop("logs", "-tn1").out.split()[0]).tzinfo
    for wrong in (("--tail", "some"), ("db7",), ("--since", "1h", "--until", "2h")):
        assert in_shop("logs", *wrong).code == 2


@pytest.mark.runtimes("compose")  # Docker keeps the logs; test_commands.py reads those of processes
def test_logs_follow_after_their_tail_and_ctrl_c_is_the_last_line(shop: Cluster) -> None:
    warn(shop, "older", "old")
    argv = (*HAOP, "logs", "-f", "--tail", "1", "--level", "warning", "--json", "db1")
    with subprocess.Popen(argv, cwd=shop.project.root, stdout=subprocess.PIPE, text=True) as following:
        try:
            assert following.stdout
            assert json.loads(following.stdout.readline())["message"].splitlines()[0] == "old"
            warn(shop, "newer")
            assert json.loads(following.stdout.readline())["message"].splitlines()[0] == "newer"
        finally:
            following.send_signal(signal.SIGTERM)  # haop takes it for Ctrl-C, which a job in the background ignores
        error = json.loads(following.stdout.read())
    assert (following.returncode, error["error"], error["exit_code"]) == (130, "interrupted", 130)


def test_psql_takes_the_options_of_psql(shop: Cluster) -> None:
    (shop.project.root / "two.sql").write_text("SELECT :n;")
    for arguments, printed in (
        (("-tAc", "SELECT 1"), "1\n"),
        (("-tA", "-v", "n=2", "-c", "SELECT 1", "-f", "two.sql", "--command=SELECT 3"), "1\n2\n3\n"),
        (("-x", "db2", "-AF", ",", "-tc", "SELECT pg_is_in_recovery() AS r"), "r,t\n"),
        (("-tAF", "", "-c", "SELECT 1, 2"), "12\n"),
        (("-U", "postgres", "-d", "template1", "-tAc", "SELECT user, current_database()"), "postgres|template1\n"),
        (("-Ushop", "shop", "-tAc", "SELECT user, current_database()"), "shop|shop\n"),
        (("-1qtAf", "-"), "4\n"),
    ):
        done = run(shop, "psql", *arguments, stdin="SELECT 4;")
        assert (done.code, done.out, done.err) == (0, printed, ""), arguments
    assert run(shop, "psql", "-v", "ON_ERROR_STOP=1", stdin="SELECT pear;").code == 1
    assert run(shop, "psql", "-h").out.startswith("Usage: haop psql")


def test_psql_lists_databases_as_the_owner(shop: Cluster) -> None:
    assert "template1" in run(shop, "psql", "-l").out


@pytest.mark.runtimes("compose")
def test_psql_in_a_container_reads_a_file_of_this_machine(shop: Cluster, folder: Path) -> None:
    (shop.project.root / "one.sql").write_text("SELECT 1;")
    (folder / "docker").symlink_to(str(shutil.which("docker")))  # a PATH without psql
    done = run(shop, "psql", "-tAf", "one.sql", PATH=str(folder))
    assert (done.code, done.out) == (0, "1\n"), done.err
    for wrong in (("-f", "none.sql"), ("-f", "one.sql", "-o", "result.txt")):
        assert run(shop, "psql", *wrong, PATH=str(folder)).code == 2
