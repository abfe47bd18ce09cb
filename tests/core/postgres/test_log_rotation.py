"""Log rotation on a running local node: the size is bounded, and every entry can be read."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet

FILES, BYTES = 4, 2**16


@pytest.fixture(scope="module")
def shop(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster with log files of 64 kB, so that a few statements fill one."""
    with support.folder() as folder:
        root = support.make_project(folder / "shop").project.root
        config = root / "haop.toml"
        keys = f'log_size = "64kB"\nlog_files = {FILES}\n'
        config.write_text(config.read_text().replace("\n[local]", f"\n[local]\n{keys}#", 1))
        with support.running(Cluster.of(load(root))) as cluster:
            yield cluster


def log_files(cluster: Cluster, node: str = "db1") -> list[Path]:
    """The node's log files, newest first."""
    found = (cluster.project.dot_haop / "local" / node).glob("log*")
    return sorted(path for path in found if path.suffix != ".alive")


def log_entry(cluster: Cluster, mark: str, length: int = 1000) -> None:
    """Write a two-line entry to the log."""
    text = f"DO $$ BEGIN RAISE LOG '%', '{mark} begins {'x' * length}' || chr(10) || '{mark} ends'; END $$"
    support.sql(cluster, "db1", text)


def fill_log(cluster: Cluster, mark: str, times: int) -> None:
    """Write entries, and wait for the next rotation."""
    newest = log_files(cluster)[0].stat().st_ino
    for number in range(times):
        log_entry(cluster, f"{mark}-{number}")
    wait_until(
        lambda: (now := log_files(cluster)[0]).name == "log" and now.stat().st_ino != newest,
        deadline=60,
        pause=0.1,
        waiting_for="the log to be rotated",
    )


def test_log_rotation_is_bounded_and_loses_no_entry(shop: Cluster) -> None:
    assert up(shop, Quiet()).health is Health.HEALTHY
    followed = shop.runtime.logs(["db1"], follow=True, since=None)
    per_file = BYTES // 2000  # each entry is logged twice, as message and statement: this fills one file but not two
    fill_log(shop, "first", per_file)
    assert up(shop, Quiet()).health is Health.HEALTHY, "up leaves the log to the server"
    for turn in range(FILES - 2):
        fill_log(shop, f"more-{turn}", per_file)
    log_entry(shop, "the-last")
    wanted = {f"first-{number}" for number in range(per_file)} | {"the-last"}
    seen: set[str] = set()
    for line in followed:
        seen |= set(re.findall(r"(\S+) ends", line.message))
        if "the-last" in seen:
            break
    assert wanted <= seen, "following the log survives a rotation"
    # Read only at this point: a statement returns before the logging collector has written its entry.
    read = [line.message for line in shop.runtime.logs(["db1"], follow=False, since=None)]
    intact = {
        mark for mark in wanted if any(f"{mark} begins" in entry and f"\n\t{mark} ends" in entry for entry in read)
    }
    assert intact == wanted, "what was rotated is read, and no entry is torn or lost"

    for turn in range(2):
        fill_log(shop, f"over-{turn}", per_file)
    here = log_files(shop)
    assert [path.name for path in here] == ["log", *(f"log.{number}" for number in range(1, FILES))]
    assert sum(path.stat().st_size for path in here) < FILES * BYTES * 3
    assert not any("first-0" in line.message for line in shop.runtime.logs(["db1"], follow=False, since=None))


def test_symlinked_log_is_refused(shop: Cluster) -> None:
    where = shop.project.dot_haop / "local" / "db2"
    shop.runtime.stop("db2")
    elsewhere = shop.project.root / "elsewhere"
    elsewhere.write_text("as it was\n")
    (where / "log").rename(where / "log.aside")
    (where / "log").symlink_to(elsewhere)
    with pytest.raises(Exception, match="is a symbolic link or not a regular file"):
        shop.runtime.start(shop.engine.services()["db2"])
    assert elsewhere.read_text() == "as it was\n"
    (where / "log").unlink()
    (where / "log.aside").rename(where / "log")
    assert up(shop, Quiet()).health is Health.HEALTHY
