"""What a report keeps of each kind of text, and what it does when its sources fail."""

import json
import threading

import pytest

from haop.clients.postgres import log
from haop.diagnostics.report import logs, parts
from haop.diagnostics.report.redaction import Redactor
from haop.guard.problems import describe_error
from haop.model.config.hosts import WATCHER
from haop.model.text import one_line
from tests.diagnostics.report import forms, leaks, problems, report

pytestmark = pytest.mark.quick

REDACTOR = Redactor(["open the/door", "abc"], ["acme", "db1"])
CONFIG = """
[cluster]
name = "acme"  # comment of the table
runtime = "compose"
postgres = 17
[database]
name = "acme"
owner = "acme"
[[nodes]]
name = "db1"
port = 1
[[nodes]]
name = "db2"
port = 2
[postgres.parameters]
max_connections = 50
shared_preload_libraries = "pg_stat_statements,auto_explain"
archive_command = "copy to the other place"
"app.number" = 771234
[offsite]
store = "sftp://me:first word@example.org/x"
endpoint = "https://example.org/second/word"
[web]
command = ["run", "third word"]
[web.environment]
SECRET_KEY = "fourth word"
"""
PLANTED = ("comment of", "other place", "771234", "first word", "second/word", "third word", "fourth word", "881234")


@pytest.fixture
def root(folder):
    (folder / "acme").mkdir()
    (folder / "acme/haop.toml").write_text(CONFIG)
    return folder / "acme"


@pytest.mark.parametrize(
    ("text", "kept"),
    [
        ('could not open file "pg_wal/000000010000000000000003": No such file or directory', None),
        ("acme: db1 is 1.5 MiB behind at 0/3A0F0D8 since 2026-01-31T08:00:00.123+00:00 (ConnectionRefusedError)", None),
        ('password authentication failed for user "acme"', None),
        ('password authentication failed for user "window"', 'password authentication failed for user "[hidden]"'),
        ("failed: postgresql://acme:window@db1/acme again", "failed: [hidden] again"),
        ("failed: https://db1/path?a=window", "failed: [hidden]"),
        ("host=db1 password='the window' port=1", "host=db1 [hidden] port=1"),
        ("the token zq7Xk2-window is wrong", "the token [hidden] is wrong"),
        ("db1 ended: killed / DETAIL: Failed process was running: the window", "db1 ended: killed / [hidden]"),
        ("failed: bad value a / window / 4111 / mv: no space", "failed: bad value a / [hidden] / mv: no space"),
        ("failed: a / FATAL: no space", None),
        (one_line("failed: a\nthe window 4111"), "failed: a / [hidden]"),
        (describe_error(ValueError("a\nwindow 4111")), "ValueError: a / [hidden]"),
        ("failed to parse SET query: set a to window", "failed to parse SET query: [hidden]"),
        ("failed: Key (name)=(window) already exists", "failed: Key [hidden]"),
        ("failed: select name from window", "failed: [hidden]"),
        ("-----BEGIN PRIVATE KEY-----\nMIGHAgEAMBMGByqGSM49/a+b", "-----BEGIN PRIVATE KEY-----\n[hidden]"),
        ("failed: bad value a\nwindow\n4111 1111", "failed: bad value a\n[hidden]"),
        ("failed: bad value a\r\ncard: 4111\rwindow", "failed: bad value a\n[hidden]"),
        ('bad "a\nthe "window" 4111"', 'bad "[hidden]"\n[hidden]'),
        ("failed\nDETALLE: a\n2026-01-31 08:00:00.000 4111", "failed\n[hidden]"),
        ("failed\nDETAIL: a\npostgres: window", "failed\n[hidden]"),
        ("failed: select 4111,\nwindow from a", "failed: [hidden]"),
        ("failed\npg_rewind: error: no target", None),
        *((f"with {form}.", "with [hidden]") for form in forms("open the/door")[:3]),
    ],
)
def test_a_text_keeps_only_what_the_lists_allow(text, kept):
    assert REDACTOR.text(text).rstrip(".") == (kept or text)


@pytest.mark.parametrize(
    ("lines", "of_node", "kept"),
    [
        (["53100 \tpsql\tPANIC:  could not write to file"], True, "DiskFull (psql): could not write to file"),
        (["22P02 ERROR:  invalid input: window"], True, "InvalidTextRepresentation: [hidden]"),
        (["00000 \tpsql\tLOG:  duration: 1200.5 ms  statement: window"], True, "duration: 1200.5 ms [hidden]"),
        (["00000 \tpsql\tLOG:  sentencia: window"], True, "(psql): [hidden]"),
        (["00000 LOG:  cron job 1 starting: window"], True, "LOG: [hidden]"),
        (["00000 LOG:  killed", "00000 DETAIL:  Failed process was running: window"], True, "\n    DETAIL: [hidden]"),
        (["00000 LOG:  failed", "00000 DETAIL:  The failed archive command was: window"], True, "DETAIL: [hidden]"),
        (["40P01 \ta\tERROR:  deadlock", "40P01 \ta\tDETAIL:  Process 1 waits for it.\n\twindow"], True, "for it."),
        (['00000 LOG:  parameter "work_mem" changed to "8MB"'], True, "changed to 8MB"),
        (['00000 LOG:  parameter "a.b" changed to "the.window"'], True, "changed to [hidden]"),
        (["LOG:  haop: rewind\npg_rewind: error: no target\nwindow"], True, "\n    pg_rewind: error: no target"),
        (["INFO:  patroni: failed: dbname=a password=window"], True, "patroni: failed: dbname=a [hidden]"),
        (["LOG C-0x5: acme/zq7Xk2@127.0.0.1:1 closing because: no such user"], False, "closing because: no such user"),
    ],
)
def test_a_log_entry_keeps_only_what_is_about_the_server(lines, of_node, kept):
    (entry,) = log.parse("\n".join(f"2026-01-31 08:00:00.000 UTC [7] {line}" for line in lines).split("\n"), "db1")
    text = logs.entry(entry, REDACTOR, of_node=of_node)
    assert text.endswith(kept)
    assert "window" not in text
    assert "zq7" not in text


@pytest.mark.parametrize(
    ("lines", "kept"),
    [
        (["00000 LOG:  sentencia: CALL window(4111)"], "[hidden]"),
        (["00000 \t\tLOG:  duración: 1.5 ms  sentencia: SELECT 4111 AS window FOR UPDATE"], "[hidden]"),
        (["00000 LOG:  ejecutar <unnamed>: CALL window(4111)"], "[hidden]"),
        (["00000 LOG:  el parámetro «a.b» fue cambiado a «the.window»"], "[hidden]"),
        (["53100 \ta\tERROR:  the window 4111", "53100 \ta\tCONTEXTO:  función SQL «f»"], "DiskFull (a): [hidden]"),
        (["LOG:  haop: failed: DETALLE: La fila que falla contiene (4111, window)."], "failed: DETALLE: [hidden]"),
        (["LOG:  haop: failed: Ya existe la llave (a)=(4111)."], "[hidden]"),
        (["00000 LOG:  redo comienza en 0/3000028"], "0/3000028"),
        (["00000 LOG:  Parameter »a.b« auf »the.window« gesetzt"], "Parameter [hidden]"),
        (['00000 LOGG:  parameter "a.b" ändrad till "the.window"'], "parameter [hidden]"),
        (["00000 LOG:  文: CALL window(4111)"], "[hidden]"),
        (
            ["53100 ERROR:  disk is full", '53100 CONTEXT:  SQL statement "CALL window()"'],
            "full\n    CONTEXT: [hidden]",
        ),
        (["08P01 LOG:  SSL error: certificate verify failed"], "verify failed"),
        (["XX002 ERROR:  left-link doesn't match: block 1 links to 2"], "links to 2"),
        (["XX001 FATAL:  invalid page", "XX001 CONTEXT:  WAL redo at 0/1 for Heap"], "page\n    CONTEXT: [hidden]"),
    ],
)
def test_a_log_entry_keeps_no_query_or_value_in_any_language(lines, kept):
    (entry,) = log.parse([f"2026-01-31 08:00:00.000 UTC [7] {line}" for line in lines], "db1")
    text = logs.entry(entry, REDACTOR, of_node=True)
    assert (text.endswith(kept), "window" in text, "4111" in text) == (True, False, False), text


TRACEBACK = 'Traceback (most recent call last):\n  File "x.py", line 1\n    window()\nValueError: bad "a\n4111 window"'


@pytest.mark.parametrize(
    ("service", "output", "kept"),
    [
        ("guard", "{at} ERROR:  haop: cannot connect\nwindow\n4111 1111", "haop: cannot connect"),
        ("link", "{at} ERROR:  haop: cannot connect\nwindow", "haop: cannot connect"),
        (f"{WATCHER}h1", f"{{at}} ERROR:  haop: failed\n{TRACEBACK}", "line 1\n    ValueError"),
        ("notifier", "{at} ERROR:  haop: cannot connect\nwindow\n4111 1111", "haop: cannot connect"),
        ("notifier", f"{{at}} ERROR:  haop: failed\n{TRACEBACK}", "line 1\n    ValueError"),
        ("pooler", '{at} WARNING bad "a\n4111 window"', 'bad "[hidden]"'),
        ("backup", '{at} LOG:  haop: test\npsql: error: bad "a\npsql: 4111\nwindow"\nmv: no space', "mv: no space"),
        ("endpoint", "{at} LOG:  haop: start\n[ALERT]    (1) : cannot bind socket", "cannot bind socket"),
        ("backup", "window\n4111", "LOG: [hidden]"),  # the log was rotated within a message
        ("guard", TRACEBACK, "line 1\n    ValueError"),
        ("backup", "{at} LOG:  haop: receive WAL\npg_receivewal: error: no slot", "pg_receivewal: error: no slot"),
    ],
)
def test_the_log_of_a_service_keeps_its_errors_without_the_rest_of_a_quoted_message(service, output, kept):
    (entry,) = log.parse(output.format(at="2026-01-31 08:00:00.000 UTC [7]").split("\n"), service)
    text = logs.entry(entry, REDACTOR, of_node=False)
    assert (text.endswith(kept), "window" in text, "4111" in text) == (True, False, False), text


@pytest.mark.usefixtures("no_docker")
@pytest.mark.parametrize("more", ["", "[notify\nport = 881234\n", "[guard]\nenabeld = true\ntoken = 'first word'\n"])
def test_a_refused_configuration_is_reported_without_its_secrets(root, haop, more):
    (root / "haop.toml").write_text(CONFIG + more)
    (root / ".env").write_bytes(b"A_PASSWORD='fifth word\n\xff\nB_KEY=\n")
    files = report(haop, root=root)
    assert leaks(files, (*PLANTED, "fifth word")) == []
    configuration = json.loads(files["configuration.json"])
    assert configuration["nodes"][1] == {"name": "db2", "port": 2}
    assert configuration["postgres"]["parameters"] == {
        "max_connections": 50,
        "shared_preload_libraries": "pg_stat_statements,auto_explain",
        "archive_command": "[hidden]",
        "app.number": "[hidden]",
    }
    assert json.loads(files["variables.json"]) == {"A_PASSWORD": "set", "B_KEY": "empty"}
    assert "haop.toml" in problems(files)["configuration.json"]
    assert "Docker" in problems(files)["docker.json"]
    assert "Docker" in problems(files)["logs/db1.log"]


def test_an_empty_project_has_a_report(root, haop):
    (root / "haop.toml").write_text("")
    (root / ".haop/drills").mkdir(parents=True)
    (root / ".haop/drills/cut.json").write_text("{")
    files = report(haop, root=root)
    assert {"status.json", "doctor.json", "variables.json", "drills.json", "logs"} <= problems(files).keys()
    assert json.loads(files["versions.json"])["haop"]


@pytest.mark.usefixtures("no_docker")
def test_events_and_the_guards_file_lack_the_rest_of_a_quoted_message(root, haop):
    (root / ".haop/guard").mkdir(parents=True)
    lines = ("4111 window", "{at} failed: a", "window", "{at} DETAIL: window", "{at} no primary", TRACEBACK)
    (root / ".haop/guard/log").write_text("\n".join(lines).format(at="2026-01-31 08:00:00.000"))
    event = {"at": "2026-01-31T08:00:00+00:00", "actor": "guard", "action": "up", "outcome": "failed"}
    (root / ".haop/events.jsonl").write_text(json.dumps({**event, "detail": "failed: a\n4111 window"}) + "\n")
    files = report(haop, root=root)
    assert json.loads(files["events.jsonl"])["detail"] == "failed: a\n[hidden]"
    kept = files["logs/guard.log"]
    assert [text in kept for text in ("no primary", "ValueError", "window", "4111")] == [True, True, False, False]


@pytest.mark.usefixtures("no_docker")
def test_a_part_that_hangs_or_has_a_bug_costs_no_other(root, monkeypatch):
    (root / "haop.toml").write_text(CONFIG.partition("[offsite]")[0].replace("compose", "local"))
    monkeypatch.setattr(parts, "SECONDS", 3)
    over = threading.Event()
    found = parts.gather(root, {"hangs": lambda _: over.wait(), "bug": lambda _: int("window"), "works": lambda _: 1})
    over.set()
    assert found[:3] == [
        parts.Part("hangs", problem="no answer within 3 s"),
        parts.Part("bug", problem="bug in haop: ValueError"),
        parts.Part("works", "1\n"),
    ]


@pytest.mark.parametrize("name", ["mine", "link", "no/folder", "acme"])
def test_no_file_is_overwritten(root, haop, name):
    (root.parent / "mine").write_text("mine")
    (root.parent / "link").symlink_to("nothing")
    done = haop("-C", "acme", "report", "-o", name)
    assert (done.code, "cannot create" in done.err) == (2, True)
    assert sorted(path.name for path in root.parent.iterdir()) == ["acme", "link", "mine"]
    assert (root.parent / "mine").read_text() == "mine"


def test_a_nodes_log_may_begin_within_a_message():
    (entry,) = log.parse(["window 4111", "pg_rewind: error: no target"], "db1")
    assert logs.entry(entry, REDACTOR, of_node=True).endswith("LOG: pg_rewind: error: no target")


@pytest.mark.usefixtures("no_docker")
def test_passwords_that_only_the_records_have_are_hidden(root):
    records = {
        "secrets/superuser_password": "771",
        "secrets/retired_passwords.json": '{"acme": "772"}',
        "secrets/held_passwords.json": "[1]",
        "link/earlier_passwords.json": '{"POSTGRES_PASSWORD": ["773"]}',
        "link/theirs.json": '{".env": "POSTGRES_PASSWORD=774"}',
    }
    for name, content in records.items():
        (root / ".haop" / name).parent.mkdir(parents=True, exist_ok=True)
        (root / ".haop" / name).write_text(content)
    assert parts._Sources(root).redactor.text("771 772 773 774 775") == "[hidden] " * 4 + "775"
