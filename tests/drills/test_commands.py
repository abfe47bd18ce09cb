"""The drill commands: their refusals before any fault, and the files that they write."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.project import intent, load
from haop.drills import preflight
from tests import support
from tests.conftest import Haop


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    """The guard tolerates a primary that is paused for a second, so the drill resumes it first."""
    with support.folder() as folder:
        config = support.make_project(folder / "shop", guard=True).project.root / "haop.toml"
        config.write_text(config.read_text().replace('# stopped_after = "0.5s"', 'stopped_after = "10s"'))
        with support.running(Cluster.of(load(config.parent))) as cluster:
            yield cluster


def command(haop: Haop, shop: Cluster, *arguments: str) -> tuple[int, str, str]:
    done = haop("-C", str(shop.project.root), "drill", *arguments, "--yes")
    return done.code, done.out, done.err


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("run", "partition", "null"), "drill partition is not possible: the local runtime cannot cut"),
        (("run", "nul"), "there is no drill 'nul'; did you mean 'null'?"),
        (("run", "null", "--output", "x.pdf"), "cannot write x.pdf: unknown format"),
        (("run", "null", "--output", "/nowhere/x.md"), "folder /nowhere does not exist"),
        (("run", "null", "--reason", "x" * 301), "at most 300 characters"),
        (("run", "null", "--ticket", "x\udcffy"), "not valid UTF-8"),
        (("run", "null", "--max-outage", "long"), "--max-outage: expected a duration"),
        (("run", "null", "--sql", "/nowhere.sql"), "cannot read /nowhere.sql: No such file"),
        (("run", "null", "--sql", "/dev/null"), "cannot read /dev/null: it is not a regular file"),
        (("run", "null", "--max-outage", "10ms"), "expected at least 1s"),
        (("run", "null", "--clients", "60", "--readers", "40"), "the clients of the drill need 103 connections"),
        (("run", "null", "--sql", "/bin/true"), "is not valid UTF-8; save the file"),
    ],
)
def test_invalid_drill_is_refused_before_any_fault(
    haop: Haop, shop: Cluster, arguments: tuple[str, ...], says: str
) -> None:
    events = len([*shop.project.events()])
    code, out, error = command(haop, shop, *arguments)
    assert (code, out) == (2, ""), error
    assert says in error
    assert "Traceback" not in error
    assert len([*shop.project.events()]) == events
    assert intent.read(shop.project) is None


def test_drill_suite_writes_html_markdown_and_junit(haop: Haop, shop: Cluster, tmp_path: Path) -> None:
    files = [tmp_path / name for name in ("x.html", "x.md", "x.xml")]
    options = [word for file in files for word in ("--output", str(file))]
    code, out, error = command(
        haop, shop, "run", "null", "standby", "--reason", "an audit", "--ticket", "OPS-7", *options
    )
    assert code == 0, out + error
    page = Path(out.strip().splitlines()[-1].removeprefix("page: "))
    assert page.read_text() == files[0].read_text()
    assert page.name.endswith("-null-suite.html")
    assert "| standby | passed | 1 of 1 |" in files[1].read_text()
    assert 'tests="2" failures="0" errors="0"' in files[2].read_text()
    single = page.with_name(page.name.replace("-suite", "")).read_text()
    assert "an audit" in single
    assert "OPS-7" in single
    shown = haop("-C", str(shop.project.root), "drill", "show", "last")
    assert "standby db2" in shown.out


def test_custom_sql_runs_as_the_applications_role(haop: Haop, shop: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "own.sql"
    file.write_text("SELECT 100 % 7; SELECT * FROM pg_authid")
    code, _, error = command(haop, shop, "run", "null", "--sql", str(file))
    assert code == 2
    assert "your SQL fails: " in error
    assert "permission denied" in error
    assert intent.read(shop.project) is None
    file.write_text("CREATE TABLE IF NOT EXISTS own (n int); INSERT INTO own SELECT 100 % 7 -- é")
    code, out, error = command(
        haop, shop, "run", "null", "--sql", str(file), "--clients", "3", "--readers", "2", "--rate", "30", "--json"
    )
    assert code == 0, out + error
    clients = [client["client"] for kind in ("writers", "readers", "scripts") for client in json.loads(out)[kind]]
    assert {"writer 3", "writer 5 (transactions)", "your SQL", "reader 2"} <= {*clients}
    primary = support.primary_of(shop)
    assert support.sql(shop, primary, "SELECT count(*) > 20, min(n) FROM own", database="shop") == [(True, 2)]
    support.sql(shop, primary, "DROP TABLE own", database="shop")


def test_drill_on_production_needs_allow_production(haop: Haop, shop: Cluster) -> None:
    config = shop.project.root / "haop.toml"
    text = config.read_text()
    config.write_text(text.replace("[cluster]", '[cluster]\nenvironment = "production"', 1))
    try:
        code, _, error = command(haop, shop, "run", "kill")
        assert code == 2
        assert 'with durability = "async" they can also lose acknowledged writes' in error
        assert "--allow-production" in error
        assert command(haop, shop, "run", "null", "--allow-production")[0] == 0
    finally:
        config.write_text(text)


def test_drill_is_refused_during_a_long_transaction(haop: Haop, shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight, "_LONGEST_TRANSACTION_SECONDS", 0.2)
    with support.connect(shop, support.primary_of(shop), shop.accounts.application) as link, link.transaction():
        link.execute("SELECT pg_sleep(0.3)")
        code, _, error = command(haop, shop, "run", "kill")
    assert code == 4
    assert f"a transaction of {shop.project.spec.owner}" in error


def test_max_outage_ends_the_drill(haop: Haop, shop: Cluster) -> None:
    """The drill resumes the primary before the guard would replace it."""
    code, out, error = command(haop, shop, "run", "pause", "--max-outage", "1s")
    assert code == 3, out + error
    assert "ended by --max-outage: clients could not write for 1 s" in out
    assert intent.read(shop.project) is None
    support.await_health(shop)
