"""`haop salvage`: WAL kept by a rewind or a rebuild is listed with size, age and range, and removed on request."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from haop.core.operations import salvage
from haop.core.project import Project, load
from tests import support
from tests.conftest import Haop

pytestmark = pytest.mark.quick


@pytest.fixture
def shop(folder: Path) -> Project:
    """Two salvage folders as haop makes them, one with a broken meta.json, and one from an interrupted command."""
    project = support.make_project(folder / "shop").project
    home = project.dot_haop / "salvage"
    for name, days in (("db1-old", 100), ("db2-new", 1)):
        (home / name).mkdir(parents=True)
        kept_at = (datetime.now(UTC) - timedelta(days=days)).strftime("%Y%m%dT%H%M%SZ")
        meta = {"node": name[:3], "timeline": 2, "from_lsn": "0/3000000", "to_lsn": "0/3012A60", "kept_at": kept_at}
        (home / name / "meta.json").write_text(json.dumps(meta))
        (home / name / "000000020000000000000003").write_bytes(bytes(2**20))
    (home / "unknown").mkdir()
    (home / "unknown" / "meta.json").write_text("{")
    (home / ".making-db1").mkdir()
    (home / ".making-db1" / "part").write_bytes(bytes(2**20))
    return load(project.root)


def test_salvage_list_shows_the_oldest_first(shop: Project, haop: Haop) -> None:
    document = json.loads(haop("-C", "shop", "salvage", "list", "--json").out)
    assert document["schema"] == "haop.salvage/1"
    assert [kept["name"] for kept in document["kept"]] == ["db1-old", "db2-new", "unknown"]
    assert document["kept"][0]["bytes"] > 2**20
    assert document["bytes"] > 3 * 2**20, "what an interrupted command left counts, too"
    text = haop("-C", "shop", "salvage", "list").out
    assert "db1-old\n  WAL that only db1 had: 0/3000000 to 0/3012A60 on timeline 2\n  1.0 MiB, kept 100 d" in text
    assert "unknown\n  origin unknown: meta.json is missing or unreadable" in text
    assert text.splitlines()[-1] == "3 folders, 3.0 MiB in .haop/salvage"


def test_salvage_remove_deletes_only_named_folders_after_confirmation(shop: Project, haop: Haop) -> None:
    def names() -> list[str]:
        return [kept.name for kept in salvage.list_folders(shop)]

    before = names()
    for refused in (
        ("db1-old",),
        (),
        ("db1-old", "../..", "--yes"),
        (".making-db1", "--yes"),
        ("db1-old", "--older", "90d", "--yes"),
        ("--older", "soon", "--yes"),
    ):
        done = haop("-C", "shop", "salvage", "remove", *refused)
        assert done.code == 2, refused
        assert ("90d" if "soon" in refused else "hint: ") in done.err, refused
        assert names() == before
    done = haop("-C", "shop", "salvage", "remove", "--older", "90d", "--yes")
    assert done.code == 0, done.err
    assert done.out.startswith("deleted 1 folder, 1.0 MiB; ")
    assert names() == ["db2-new", "unknown"]
    assert haop("-C", "shop", "salvage", "remove", "unknown", "db2-new", "--yes").code == 0
    assert names() == []
    (last, first) = (event for event in shop.newest_events() if event.action == "salvage remove")
    assert (first.outcome, (first.detail or "").split(",")[0]) == ("done", "db1-old")
    assert "unknown" in (last.detail or "")
    assert (shop.dot_haop / "salvage" / ".making-db1" / "part").exists(), "what is being collected is left alone"
    assert haop("-C", "shop", "salvage", "list").out == "0 folders, 1.0 MiB in .haop/salvage\n"
    assert haop("-C", "shop", "salvage", "remove", "--older", "1h", "--yes").out.startswith("deleted 0")
