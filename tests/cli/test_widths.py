"""Narrow terminals: tables keep their important columns, and no word and no command is broken."""

import re
import sys
from collections.abc import Iterator

import pytest
import typer
from rich.console import Group, RenderableType
from rich.text import Text

from haop.cli.app import app
from haop.cli.output import check, console, doctor, drill
from haop.cli.output import status as tables
from haop.diagnostics.check.results import Check, CheckReport, Outcome
from haop.drills.scenarios import drills
from haop.drills.series import Series
from haop.model.finding import Finding, Severity
from haop.model.wrapping import wrap
from tests import terminal
from tests.cli.messages import ROOT, messages
from tests.cli.rendering import rendered
from tests.cli.sample_status import NOW, status
from tests.drills.sample_reports import LOSSY, SEEN, report

pytestmark = pytest.mark.quick

WIDTHS = (160, 80, 60)


def rows(text: str, *names: str) -> Iterator[list[str]]:
    for name in names:
        yield next(line.split() for line in text.splitlines() if line.split()[:1] == [name])


@pytest.mark.parametrize("width", WIDTHS)
def test_status_table_is_not_truncated(width: int) -> None:
    text = rendered(width, tables.status(*status()))
    one, two, three = rows(text, "db1", "db2", "db3")
    assert one[:4] == ["db1", "127.0.0.1:32001", "primary", "running"]
    assert two[:5] == ["db2", "127.0.0.1:32002", "standby", "not", "streaming"]
    assert three[:4] == ["db3", "127.0.0.1:32003", "–", "unreachable"]
    assert ("LSN" in text) == (width == 160)


@pytest.mark.parametrize("width", WIDTHS)
def test_check_table_is_not_truncated(width: int) -> None:
    spec, _ = status()
    evidence = "10,000 rows of public.orders_of_the_last_ten_years, a token written on db1 was replayed after 3 ms"
    outcomes = {"write-refused": Outcome.OK, "replication-role": Outcome.NOT_COMPARED}
    checks = tuple(
        Check(check=name, node="db2", outcome=outcome, evidence=evidence, seconds=0.0123)
        for name, outcome in outcomes.items()
    )
    text = rendered(width, check.check(spec, CheckReport(at=NOW, primary="db1", checks=checks)))
    assert [row[:2] for row in rows(text, "write-refused", "replication-role")] == [
        ["write-refused", "db2"],
        ["replication-role", "db2"],
    ]
    assert Outcome.NOT_COMPARED in text


@pytest.mark.parametrize("width", WIDTHS)
def test_drill_report_is_not_truncated(width: int) -> None:
    done = report(buckets=(5,) * 55 + (0,) * 3 + (2,) * 2, bucket_span=(-55.0, 5.0), application=SEEN)
    text = rendered(width, drill.report(done))
    assert f"{'kill db1 ↑':>56}" in text
    assert "█" * 55 + "···" in text
    history = rendered(width, drill.history([done, LOSSY]))
    assert [row[0] for row in rows(history, done.id, LOSSY.id)] == [done.id, LOSSY.id]
    assert "missed" in history
    series = rendered(width, drill.series(Series(fault="kill", wanted=2, reports=(done, LOSSY))))
    for word in ("passed", "missed", "p50", "max", "sum"):
        assert word in series
    rendered(width, drill.catalogue(dict.fromkeys(drills())))


LONG_COMMAND = (
    "docker exec --user postgres shop-db-1 psql -U shop -d template1 -c \"ALTER ROLE a NOLOGIN; SELECT 1, 'it is'\""
)
LONG_PATH = "/srv/projects/the-shop-of-the-company/.haop/salvage/db1-timeline-12"
# Written apart from haop's own rule: a command that follows a colon or begins a text, up to the end of its clause.
COMMAND = re.compile(
    r"(?:^|(?<=: )|(?<=then ))"
    r"(?:(?:sudo )?(?:haop|docker)(?: (?!again|without)[a-z-]+){0,2}(?: -[\w-]+(?: [A-Z][\w/.:=-]*\w)?)*"
    r"|(?:ALTER|SELECT|DROP|GRANT|CREATE)(?: (?:[A-Z_\"]+|\.\.\.|=|\w+_\w+(?:\([^()]*\))?))+)(?=$|[;,)])"
)


def on_screen(*what: RenderableType, **how: object) -> str:
    with terminal.stream() as screen:
        console.SafeConsole(file=screen, width=80, markup=False).print(*what, **how)
        return screen.getvalue()


@pytest.mark.parametrize(
    "whole",
    [
        "haop guard pause --for 30m --why 'update of the kernel'",
        "NO_COLOR=1 haop logs",
        "iptables -I DOCKER-USER -i eth0 -m conntrack --ctstate NEW -j DROP",
        "cd shop && haop up",
        "sudo usermod -aG docker $USER",
        "ALTER SYSTEM SET recovery_min_apply_delay = 0; SELECT pg_reload_conf()",
        "ALTER SUBSCRIPTION ... SET (synchronous_commit = on)",
        "ALTER FUNCTION f SET search_path = pg_catalog, pg_temp",
        "host=127.0.0.1,127.0.0.1 port=5432,5433 sslrootcert='/my shop/ca.crt'",
        'image = "postgres:17.2"',
        "standby-not-streaming",
        "363.0 MiB",
        LONG_PATH,
        LONG_COMMAND,
    ],
)
def test_a_command_stays_whole_wherever_the_line_ends(whole: str) -> None:
    for length in range(40):
        text = f"hint:  {'x ' * length}run: {whole}; then repeat the command that has failed, and read what it says"
        shown = wrap(text, 80)
        assert whole in shown
        assert shown.split() == text.split()
        assert [line for line in shown.splitlines() if len(line) > 80] == [f"  {whole};"] * (whole == LONG_COMMAND)


def test_wrapped_text_keeps_its_styles() -> None:
    text = Text.assemble(("one two ", "yellow"), ("haop up", "bold"))
    with terminal.stream(12) as screen:
        console.SafeConsole(file=screen, width=12, force_terminal=True, color_system="standard").print(text)
        assert screen.getvalue() == "\x1b[33mone two\x1b[0m\n  \x1b[1mhaop up\x1b[0m\n"


def test_every_message_of_the_source_fits_and_keeps_its_commands() -> None:
    texts = {text for path in (ROOT / "haop").rglob("*.py") for text in messages(path)}
    # Scripts and queries are not shown; a sentence has one of these words, or a command of haop.
    sentences = [
        text
        for text in texts
        if re.search(r"\b(the|is|has|not|haop) ", text) and not re.search(r"[\n$]|^\W*(SELECT|WITH) ", text)
    ]
    commands, wrong = 0, []
    for text in sentences:
        whole = COMMAND.findall(text)
        commands += len(whole)
        for length in range(0, 36, 5) if whole else [0]:  # a placeholder can move a command to any column
            shown = wrap(f"hint:  {'x ' * length}{text}", 80)
            wrong += terminal.too_wide(shown) + [f"broken: {each}" for each in whole if each not in shown]
            assert shown.split()[length + 1 :] == text.split()
    assert (len(sentences) > 1000, commands > 300) == (True, True), "it does find them"
    assert not wrong, "\n".join(sorted(set(wrong)))


def test_the_help_of_every_command_fits_and_breaks_no_word(monkeypatch: pytest.MonkeyPatch) -> None:
    def contexts(command, name, parent=None):
        yield (context := command.context_class(command, info_name=name, parent=parent, terminal_width=10_000))
        for each in getattr(command, "commands", ()):
            yield from contexts(command.get_command(context, each), each, context)

    monkeypatch.delenv("COLUMNS", raising=False)
    unwrapped = {context: context.get_help() for context in contexts(typer.main.get_command(app), "haop")}
    assert len(unwrapped) > 50
    with terminal.stream() as screen, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", screen)
        for context, text in unwrapped.items():
            context.terminal_width = None
            shown = context.get_help()
            terminal.assert_fits(shown)
            assert shown.split() == text.split()
            examples = re.findall(r"(?m)^ +(haop (?:\S+ )*?\S+)(?:  |$)", text.partition("Examples:")[2])
            assert not [each for each in (*examples, *COMMAND.findall(text)) if each not in shown], shown


def test_findings_and_evidence_keep_paths_and_commands_whole() -> None:
    spec, _ = status()
    finding = Finding(
        code="slot-inactive", severity=Severity.ERROR, message=f"the WAL is in {LONG_PATH}", hint=f"run: {LONG_COMMAND}"
    )
    row = Check(check="tables", node="db2", outcome=Outcome.DIFFERENT, evidence=finding.message, hint=finding.hint)
    for what in (
        tables.finding_text(finding),
        Group(*doctor._beside_severities([(finding.severity, doctor._finding(finding, "it fills the disk", 20))])),
        check.check(spec, CheckReport(at=NOW, primary="db1", checks=(row,))),
    ):
        shown = on_screen(what)
        assert LONG_PATH in shown
        assert [line for line in shown.splitlines() if len(line) > 80] == [f"  {LONG_COMMAND}"]


def test_the_list_of_drills_breaks_no_command() -> None:
    command = "haop upgrade --by-dump --image postgres:18"
    shown = on_screen(drill.catalogue(dict.fromkeys(drills(), f"it needs a newer image: {command}")))
    terminal.assert_fits(shown)
    assert shown.count(command) == len(drills())


def test_soft_wrap_is_for_pipes_and_documents() -> None:
    line = "a line of many words " * 5 + "ends"
    assert on_screen(line, soft_wrap=True).count("\n") == 2
    assert on_screen(f"{line}\n", end="", soft_wrap=True) == f"{line}\n"
    piped = console.SafeConsole(width=80)
    with piped.capture() as capture:
        piped.print(line, soft_wrap=True)
    assert capture.get() == f"{line}\n"
