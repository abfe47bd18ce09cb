"""Every command sees the applied configuration, whatever has happened to the folder, and applies none unannounced."""

import json
from collections.abc import Iterator
from fnmatch import fnmatch

import pytest
import typer

from haop.cli.app import app
from tests import snapshots, support
from tests.cli.every_command import folders
from tests.cli.every_command.folders import BROKEN, COPIED, EDITED, OVERWRITTEN, STATES, UNPACKED
from tests.cli.every_command.shop import Shop, keys_of, run, running
from tests.cli.every_command.table import CHANGING, LOOKING, LOOKING_IN_A_LOCAL_COPY, OPENS_NO_PROJECT, Row, upgrading
from tests.conftest import require_bindir
from tests.releases.names import commands

# The states in which each sequence runs: on Compose in CI, on Compose in the matrix, and on processes.
SPREAD = {
    "switchover": ([OVERWRITTEN], [], [EDITED, BROKEN]),
    "failover": ([BROKEN], [OVERWRITTEN], [EDITED]),
    "rebuild": ([EDITED], [], [BROKEN]),
    "backup": ([COPIED], [], [EDITED, BROKEN]),
    "restore": ([OVERWRITTEN], [], [BROKEN]),
    "copy": ([], [], [EDITED]),
    "drills": ([], [], [EDITED]),
    "chores": ([BROKEN], [OVERWRITTEN], [EDITED]),
    "refusals": ([BROKEN], [], []),
    "restart": ([], [], [EDITED]),
    "up": ([EDITED], [OVERWRITTEN], []),
    "down": ([], [OVERWRITTEN], [BROKEN]),
}


def looking_cases() -> Iterator:
    yield from (pytest.param("compose", state, marks=pytest.mark.ci) for state in STATES)
    # An overwritten folder has the values of an edited one. An unpacked one would be another local cluster.
    # The sequences of SPREAD have a broken one on processes.
    yield from (("local", state) for state in (COPIED, OVERWRITTEN))
    yield "hosts", UNPACKED  # even its applied copy is stale


def changing_cases() -> Iterator:
    for name, (in_ci, on_compose, on_processes) in SPREAD.items():
        yield from (pytest.param("compose", name, state, marks=pytest.mark.ci) for state in in_ci)
        yield from (("compose", name, state) for state in on_compose)
        yield from (("local", name, state) for state in on_processes)
    yield "hosts", "switchover", EDITED


@pytest.fixture(scope="module")
def shared(runtime):
    with running(runtime) as shop:
        yield shop


@pytest.fixture
def shop(shared):
    shared.settle()
    return shared


@pytest.mark.quick
def test_every_command_has_a_row():
    names = {
        name.removeprefix("haop ")
        for name, command in commands(typer.main.get_command(app))
        if getattr(command, "invoke_without_command", True)
    }
    rows = [*LOOKING, *upgrading(17, "bin")]
    for case in changing_cases():
        runtime, sequence, state = getattr(case, "values", case)
        rows += chosen(CHANGING[sequence], runtime, state)
    tried = {max((name for name in names if f"{row.line} ".startswith(f"{name} ")), key=len) for row in rows}
    assert names - tried == OPENS_NO_PROJECT


@pytest.mark.parametrize(("runtime", "state"), [*looking_cases()], indirect=["runtime"], scope="module")
def test_looking_shows_what_is_applied_and_writes_nothing(shop, state):
    names, violations = shop.names(), []
    rows = {row.line: row for row in chosen(LOOKING, shop.runtime, state)}
    if (shop.runtime, state) == ("local", COPIED):
        rows |= {row.line: row for row in LOOKING_IN_A_LOCAL_COPY}
    with folders.in_state(state, shop.root) as folder:
        for row in rows.values():
            violations += [f"haop {row.line}: {each}" for each in look(shop, row, state, folder, names)]
    violations += wrong_state(shop, folders.APPLIED)
    conclude(shop, violations)


@pytest.mark.parametrize(("runtime", "sequence", "state"), [*changing_cases()], indirect=["runtime"], scope="module")
def test_changing_applies_nothing_unannounced(shop, sequence, state):
    run_sequence(shop, CHANGING[sequence], state)


def test_upgrade_changes_only_the_version():
    """On a cluster of its own, because the other cases could not go on with it."""
    rows = upgrading(17, str(require_bindir(17)))
    with running("local", 16, require_bindir(16)) as shop:
        run_sequence(shop, rows, EDITED)


def chosen(rows, runtime: str, state: str) -> list[Row]:
    return [row for row in rows if runtime in row.runtimes and state in row.states]


def run_sequence(shop: Shop, rows, state: str) -> None:
    violations = []
    shop.needs_up = True  # also after an exception
    for row in chosen(rows, shop.runtime, state):
        violations += [f"haop {row.line}: {each}" for each in change(shop, row, state)]
        if violations and not shop.cluster.engine.observe().primary:
            break
    conclude(shop, violations)
    shop.needs_up = any(row.applies_folder or row.stops_servers for row in rows)


def look(shop: Shop, row: Row, state: str, folder, names) -> Iterator[str]:
    places = {folder, shop.root, shop.records}
    before = snapshots.take(*places)
    done = run(row.line, folder, names)
    changed = snapshots.changed(before, snapshots.take(*places))
    written = [path for path in changed if not any(fnmatch(path, pattern) for pattern in row.may_write)]
    if row.line == "status --json":
        yield from wrong_note(done, state)
    if written:
        yield f"wrote {len(written)} paths: {', '.join(written[:6])}"
    yield from wrong_answer(row, done, names)


def change(shop: Shop, row: Row, state: str) -> Iterator[str]:
    names, expected = shop.names(), shop.applied() | row.sets
    if row.without_primary:
        shop.cluster.runtime.kill(support.primary_of(shop.cluster))
    with folders.in_state(state, shop.root) as folder:
        if row.applies_folder:
            expected = keys_of(folder)
        read = keys_of if row.sets else users_files
        files = read(folder) | row.sets
        yield from wrong_answer(row, run(row.line, folder, names), names)
        if edited := snapshots.changed(files, read(folder)):
            yield f"changed the user's {', '.join(edited)}"
    if keys := snapshots.changed(expected, shop.applied()):
        yield f"the applied copy has wrong values of {', '.join(keys)}"
    if not row.stops_servers:
        yield from wrong_state(shop, folders.NOT_APPLIED if row.applies_folder else folders.APPLIED)
    elif shop.cluster.engine.observe().primary:
        yield "the primary still runs"


def users_files(folder) -> dict[str, bytes]:
    return {name: (folder / name).read_bytes() for name in ("haop.toml", ".env")}


def wrong_answer(row: Row, done: support.CommandResult, names) -> Iterator[str]:
    text = " ".join((done.out + done.err).split())
    if done.code != row.code:
        yield f"exit code {done.code}, not {row.code}: {text[-400:]}"
    elif missing := [words for words in row.says if words.format(**names) not in text]:
        yield f"does not say {missing}: {text[-200:]}"
    for secret in (folders.APPLIED["password"], folders.NOT_APPLIED["password"]):
        if secret in text and secret not in row.says:
            yield f"prints {secret}"


def wrong_note(status: support.CommandResult, state: str) -> Iterator[str]:
    findings = json.loads(status.out).get("findings", [])
    found = [each["severity"] for each in findings if each["code"] == "not-applied"]
    expected = [] if state == COPIED else ["info"]
    if found != expected:
        yield f"has not-applied as {found}, not as {expected}"


def wrong_state(shop: Shop, expected: dict[str, str]) -> Iterator[str]:
    if shop.has_stale_pause():
        yield "the guard is paused by a record of the older backup"
    if not shop.cluster.engine.observe().primary:
        yield "there is no primary"
        return
    found = shop.in_effect()
    for key in snapshots.changed(expected, found):
        yield f"the servers have {key} {found[key]}, not {expected[key]}"


def conclude(shop: Shop, violations: list[str]) -> None:
    if violations:
        shop.needs_up = True
        pytest.fail("\n".join(violations), pytrace=False)
