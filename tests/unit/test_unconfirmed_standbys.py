"""The record of unconfirmed standbys, which may lack acknowledged writes. If it is lost, all are unconfirmed."""

import os
from pathlib import Path

import pytest

from haop.core.engines.streaming import unconfirmed_standbys
from haop.core.engines.streaming.unconfirmed_standbys import Unconfirmed
from haop.core.project import Project
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.history import History
from haop.model.lsn import Lsn

ALL = frozenset({"db1", "db2", "db3"})


def make_project(root: Path, durability: str = "sync") -> Project:
    document = {
        "cluster": {"name": "shop", "postgres": 18, "runtime": "local", "durability": durability},
        "database": {"name": "shop", "owner": "shop"},
        "nodes": [{"name": name, "port": 5432 + at} for at, name in enumerate(sorted(ALL))],
    }
    return Project(root, ClusterSpec.from_toml(document))


@pytest.fixture
def shop(tmp_path: Path) -> Project:
    return make_project(tmp_path)


def path(project: Project) -> Path:
    return project.dot_haop / "guard" / "behind.json"


def test_standby_is_unconfirmed_until_confirmed(shop: Project) -> None:
    assert unconfirmed_standbys.names(shop) == ALL
    unconfirmed_standbys.remove(shop, {"db2"})
    assert unconfirmed_standbys.names(shop) == {"db1", "db3"}
    unconfirmed_standbys.settle(shop, "db1")
    unconfirmed_standbys.remove(shop, {"db3"})
    assert unconfirmed_standbys.names(shop) == frozenset()
    assert path(shop).stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("text", ["", "[]", "{}", "null", '{"confirmed": ["db2"]}', '{"confirmed": 3, "behind": {}}',
    '{"confirmed": ["db2"], "behind": {"db3": {"lsn": "x"}}}', '{"confirmed": ["db2"], "behind": []',
    "\x00"])  # fmt: skip
def test_unreadable_record_makes_all_standbys_unconfirmed(shop: Project, text: str) -> None:
    unconfirmed_standbys.remove(shop, ALL)
    path(shop).write_text(text)
    assert unconfirmed_standbys.names(shop) == ALL
    unconfirmed_standbys.remove(shop, {"db2"})
    assert unconfirmed_standbys.names(shop) == ALL - {"db2"}


def test_adding_a_standby_again_keeps_its_time_and_resets_its_lsn(shop: Project) -> None:
    unconfirmed_standbys.remove(shop, ALL)
    unconfirmed_standbys.add(shop, {"db2"})
    first = unconfirmed_standbys.read(shop)["db2"]
    assert (first.since is not None, first.lsn) == (True, None)
    unconfirmed_standbys.bound(shop, {"db2", "db3"}, 4, Lsn(77))
    assert unconfirmed_standbys.read(shop) == {"db2": Unconfirmed(since=first.since, timeline=4, lsn=Lsn(77))}, (
        "db3 is not behind"
    )
    unconfirmed_standbys.add(shop, {"db2"})
    assert unconfirmed_standbys.read(shop) == {"db2": first}


def test_promotion_makes_all_other_nodes_unconfirmed(shop: Project) -> None:
    unconfirmed_standbys.remove(shop, ALL)
    unconfirmed_standbys.promoting(shop, "db2", ["db3"])
    assert unconfirmed_standbys.names(shop) == {"db1", "db3"}
    unconfirmed_standbys.promoting(shop, "db3", ["db2"])
    assert unconfirmed_standbys.names(shop) == ALL, "it was not known to have everything, and is not primary yet"
    unconfirmed_standbys.settle(shop, "db3")
    assert unconfirmed_standbys.names(shop) == {"db1", "db2"}


def test_promotion_keeps_the_position_of_a_standby_that_stays_removed(shop: Project) -> None:
    unconfirmed_standbys.remove(shop, {"db1", "db2"})
    unconfirmed_standbys.bound(shop, {"db3"}, 1, Lsn(77))
    unconfirmed_standbys.promoting(shop, "db2", [])
    assert unconfirmed_standbys.confirmations(shop, frozenset({"db1"})).removed == {"db3": History(1, Lsn(77))}
    unconfirmed_standbys.promoting(shop, "db2", ["db3"])
    assert unconfirmed_standbys.confirmations(shop, frozenset({"db1"})).removed == {}


def test_async_durability_keeps_no_record(tmp_path: Path) -> None:
    shop, loose = make_project(tmp_path), make_project(tmp_path, "async")
    unconfirmed_standbys.remove(shop, ALL)
    assert unconfirmed_standbys.names(loose) == frozenset()
    unconfirmed_standbys.settle(loose, "db1")
    unconfirmed_standbys.promoting(loose, "db1", [])
    assert not path(loose).exists()
    assert unconfirmed_standbys.names(shop) == ALL


def test_write_failure_is_an_error_and_promotion_deletes_the_record(
    shop: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    unconfirmed_standbys.remove(shop, ALL)

    def full(_descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as broken:
        broken.setattr(os, "fsync", full)
        with pytest.raises(
            HaopError, match=r"cannot record which standbys may lack acknowledged writes: .*No space left"
        ):
            unconfirmed_standbys.add(shop, {"db2"})
    assert unconfirmed_standbys.names(shop) == frozenset()
    opened = os.open

    def unwritable(name: str | Path, flags: int, *mode: int) -> int:
        if flags & os.O_CREAT:
            raise OSError(28, "No space left on device")
        return opened(name, flags, *mode)

    with monkeypatch.context() as broken:
        broken.setattr(os, "open", unwritable)
        unconfirmed_standbys.promoting(shop, "db2", ["db3"])
    assert unconfirmed_standbys.names(shop) == ALL
