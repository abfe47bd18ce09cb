"""The command line of the restores: each command builds its request, and each help shows one kind of restore."""

import shlex
from datetime import UTC, datetime

import pytest

from haop.backup.choice import Target
from haop.backup.commit import Commit, CommitRange
from haop.cli.commands import restore
from haop.cli.dialogue import Terminal
from haop.model.lsn import Lsn
from haop.restore.request import (
    ClusterRequest,
    FileRequest,
    MachineRequest,
    ProductionRequest,
    Source,
    TableRequest,
    UndoRequest,
)

pytestmark = pytest.mark.quick

TIME, NOON = "2026-01-31T12:00Z", datetime(2026, 1, 31, 12, tzinfo=UTC)
LATEST, AT_NOON = Source(), Source(target=Target(time=NOON))
# A spelling that is gone, today's command, and its request.
SPELLINGS = [
    (
        "restore --undo 0/7B9",
        "undo 0/7B9 --sql-only",
        UndoRequest(commits=CommitRange.parse("0/7B9"), tables=[], applies=False),
    ),
    (
        "restore --undo 0/1..0/2 --table a --table app.b -d wiki --with-other-commits --dry-run",
        "undo 0/1..0/2 --table a --table app.b -d wiki --with-other-commits --dry-run --sql-only",
        UndoRequest(
            commits=CommitRange.parse("0/1..0/2"),
            tables=[("public", "a"), ("app", "b")],
            database="wiki",
            with_other_commits=True,
            applies=False,
            dry_run=True,
        ),
    ),
    (
        "restore --table a --table app.b --before 0/7A3",
        "restore table a app.b --before 0/7A3 --sql-only",
        TableRequest(tables=["a", "app.b"], schemas=[], target=Target(before=Commit.parse("0/7A3")), applies=False),
    ),
    (
        "restore --schema app --database wiki -U editor --latest --accept-loss",
        "restore table --schema app --database wiki -U editor --latest --accept-loss --sql-only",
        TableRequest(
            tables=[], schemas=["app"], database="wiki", role="editor", target=Target(), accept_loss=True, applies=False
        ),
    ),
    (
        "restore --table a",
        "restore table a --sql-only",
        TableRequest(tables=["a"], schemas=[], target=None, applies=False),
    ),
    ("restore --path media --latest", "restore file media", FileRequest(path="media", target=Target())),
    (
        "restore --path ./a.png --to-name launch --dry-run",
        "restore file ./a.png --to-name launch --dry-run",
        FileRequest(path="./a.png", target=Target(name="launch"), dry_run=True),
    ),
    ("restore --latest --yes", "restore cluster --latest --yes", ClusterRequest(source=LATEST)),
    (
        f"restore --to-time {TIME} --keep-sequences",
        f"restore cluster --to-time {TIME} --keep-sequences",
        ClusterRequest(source=AT_NOON, keeps_sequences=True),
    ),
    (
        "restore --to-lsn 0/148 --no-keep-sequences --accept-loss --dry-run",
        "restore cluster --to-lsn 0/148 --no-keep-sequences --accept-loss --dry-run",
        ClusterRequest(
            source=Source(target=Target(lsn=Lsn(0x148)), accept_loss=True), keeps_sequences=False, dry_run=True
        ),
    ),
    ("restore --from shop.env", "restore machine shop.env", MachineRequest(store="shop.env", source=LATEST)),
    (
        f"restore --from s3://b/shop --production --no-files --backup /b --line original --store-as-of {TIME}",
        f"restore machine s3://b/shop --production --no-files --backup /b --line original --store-as-of {TIME}",
        MachineRequest(
            store="s3://b/shop",
            source=Source(lineage="original", store_time=NOON),
            is_production=True,
            with_files=False,
            backup="/b",
        ),
    ),
    (
        f"restore --from shop.env --to-time {TIME} --postgres 16 --image i --dry-run",
        f"restore machine shop.env --to-time {TIME} --postgres 16 --image i --dry-run",
        MachineRequest(store="shop.env", source=AT_NOON, postgres=16, image="i", dry_run=True),
    ),
    ("restore --production", "restore machine --production", ProductionRequest()),
]
# What only one kind of restore takes.
OWN_OPTIONS = {
    "undo": {"--with-other-commits", "--table"},
    "restore rows": {"--where", "--column", "--with-parents", "--with-other-deletes", "--with-nearby-deletes"},
    "restore table": {"--schema", "--username"},
    "restore file": {"--replace"},
    "restore cluster": {"--keep-sequences"},
    "restore machine": {"--production", "--skip-ids", "--no-files", "--backup", "--image"},
}


@pytest.fixture
def request_of(haop, monkeypatch):
    """Return the request that a command line builds at a terminal."""
    built = []
    monkeypatch.setattr(restore, "carry_out", lambda _, request, **__: built.append(request))
    monkeypatch.setattr(Terminal, "can_answer", True)

    def build(line):
        done = haop(*shlex.split(line))
        assert done.code == 0, done.err
        return built.pop()

    return build


@pytest.mark.parametrize(("former", "present", "expected"), SPELLINGS, ids=[each[0] for each in SPELLINGS])
def test_command_builds_its_request_and_the_former_spelling_is_refused(haop, request_of, former, present, expected):
    assert request_of(present) == expected
    done = haop(*shlex.split(former))
    assert (done.code, "No such option" in done.err) == (2, True), done.err
    hint = " ".join(done.err.partition("hint:")[2].split())
    assert hint.count("haop ") == 1
    if former.startswith("restore --from"):  # Old recovery files name that spelling.
        assert hint == "haop restore machine FILE"


def test_commands_finish_the_job_by_default(request_of):
    assert request_of("undo 0/1").applies
    assert request_of("undo 0/1 --skip-conflicts").skips_conflicts
    assert request_of("restore table a --latest").applies
    assert [request_of(f"restore machine a {each}").skips_ids for each in ("--skip-ids", "--no-skip-ids")] == [
        True,
        False,
    ]
    assert request_of("restore cluster") == ClusterRequest(source=LATEST, has_target=False)


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("restore", "restore what?"),
        ("restore --yes", "No such option"),
        ("restore --latest cluster", "No such option"),
        ("up --from-backup --yes", "No such option"),
        ("restore table --latest --yes", "restore which table?"),
        ("restore table orders --yes", "restore to which moment?"),
        ("restore cluster --latest --to-name a", "Several were given"),
        ("restore machine", "which offsite store?"),
        ("restore machine --production --no-skip-ids", "which offsite store?"),
        ("undo yesterday", "cannot read 'yesterday'"),
        ("undo 0/1 --sql-only --skip-conflicts", "no effect"),
        ("undo 0/1..", "cannot read '0/1..'"),
    ],
)
def test_unclear_request_is_refused(haop, line, error):
    done = haop(*line.split())
    assert (done.code, error in " ".join(done.err.split())) == (2, True), done.err


@pytest.mark.parametrize("command", OWN_OPTIONS)
def test_help_is_one_screen_of_its_own_kind(haop, monkeypatch, command):
    monkeypatch.setattr("haop.cli.help.screen_width", lambda _: 80)
    text = haop(*command.split(), "--help").out
    words = set(text.split())
    others = set().union(*(options for name, options in OWN_OPTIONS.items() if name != command))
    assert {"--dry-run", "--json", *OWN_OPTIONS[command]} <= {word.rstrip(",") for word in words}
    assert not words & others
    assert len(text.splitlines()) <= 24, text
