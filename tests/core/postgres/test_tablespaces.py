"""Data outside a node's directory or volume: every command reports it, and none starts work that would lose it."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import failover, rejoin, status
from haop.core.operations.down import down
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.errors import HaopError, Refused
from haop.model.health import Health
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests import support
from tests.core.postgres.agreement import assert_all_agree
from tests.support import Quiet


def ignore_event(event: str, node: str) -> None:
    pass


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    """A pair that is healthy before each test, and again after the tablespace is dropped."""
    yield shared
    primary = support.primary_of(shared)
    support.sql(shared, primary, "DROP TABLE IF EXISTS far")  # two servers have written to its files
    support.sql(shared, primary, "DROP TABLESPACE IF EXISTS wide")
    for node in shared.engine.observe().nodes:
        if node.name != primary and shared.project.spec.runtime == "local":
            rejoin.rebuild(shared, node.name, Quiet())
    assert up(shared, Quiet()).health is Health.HEALTHY


def create_external_tablespace(cluster: Cluster) -> Path:
    """Create a tablespace outside the nodes' directories, at a path that every server can write to."""
    where = cluster.project.root.parent / "space"
    if cluster.project.spec.runtime == "local":
        where.mkdir(exist_ok=True)
        run(("chown", support.local(cluster).run_as.name, str(where)))
    else:
        where = Path("/srv/space")
        for node in cluster.project.spec.nodes:
            container = support.containers(cluster).stack.containers.id(node.name)
            make = f"mkdir -p {where} && chown postgres {where}"
            run(("docker", "exec", "--user", "root", container, "sh", "-c", make))
    primary = support.primary_of(cluster)
    support.sql(cluster, primary, f"CREATE TABLESPACE wide LOCATION '{where}'")
    support.sql(cluster, primary, "CREATE TABLE far TABLESPACE wide AS SELECT generate_series(1, 1000) AS i")
    far = "SELECT 1 FROM pg_class WHERE relname = 'far'"
    wait_until(lambda: support.sql(cluster, support.standby_of(cluster), far), deadline=30, waiting_for="the table")
    return where


def test_external_tablespace_is_reported_and_blocks_rebuild(shop: Cluster) -> None:
    where = create_external_tablespace(shop)
    standby = support.standby_of(shop)
    agreed = assert_all_agree(shop)
    assert [each for each in agreed if each[0] == "tablespace"] == [("tablespace", "error", "db1")]
    finding = next(f for f in status.observe(shop).findings if f.code == "tablespace")
    assert f"wide of db1, db2 is at {where}" in finding.message
    assert 'DROP TABLESPACE "wide"' in (finding.hint or "")
    with pytest.raises(Refused, match="tablespace wide"):
        rejoin.plan_rebuild(shop, standby)
    with pytest.raises(HaopError, match=r"the tablespace wide of .* lies at .*outside of"):
        rejoin.rebuild(shop, standby, Quiet())


def test_standby_sharing_tablespace_directory_is_not_started(shop: Cluster) -> None:
    create_external_tablespace(shop)
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.stop(standby)
    with pytest.raises(HaopError, match=r"tablespace \d+ of .* lies at .*space, outside of"):
        up(shop, Quiet())
    assert support.primary_of(shop) == primary


def test_rewind_into_shared_tablespace_is_refused(shop: Cluster) -> None:
    create_external_tablespace(shop)
    old, new = support.primary_of(shop), support.standby_of(shop)
    shop.runtime.kill(old)
    assert failover.execute(shop, None, ignore_event).node == new
    support.streaming(shop).data.readmit(old)
    shop.runtime.start(shop.engine.services()[old])
    wait_until(lambda: not support.streaming(shop).data.rejoining(old), deadline=60, waiting_for="its end")
    assert "outside of" in support.streaming(shop).exit_reason(old)


@pytest.mark.runtimes("compose")
def test_container_with_external_tablespace_is_not_removed_or_recreated(shop: Cluster) -> None:
    create_external_tablespace(shop)
    primary = support.primary_of(shop)
    containers = support.containers(shop).stack.containers
    before = {node.name: containers.id(node.name) for node in shop.project.spec.nodes}
    with pytest.raises(Refused, match=r"tablespace wide of .* is at /srv/space"):
        down(shop, Quiet(), volumes=False, report=lambda _: None)
    assert support.primary_of(shop) == primary, "nothing was stopped"
    standby = support.standby_of(shop)
    config = shop.project.root / "haop.toml"
    written = config.read_text()
    config.write_text(re.sub(r'# shm_size = "256m"', 'shm_size = "300m"', written))
    shop.runtime.stop(standby)
    try:
        with pytest.raises(Refused, match=f"the container of {standby} cannot be removed: its tablespace"):
            up(Cluster.of(load_folder(shop.project.root)), Quiet())
    finally:
        config.write_text(written)
    assert {node.name: containers.id(node.name) for node in shop.project.spec.nodes} == before


def test_setting_with_external_path_is_reported(shop: Cluster) -> None:
    standby = support.standby_of(shop)
    support.sql(shop, standby, "ALTER SYSTEM SET ident_file = '/etc/elsewhere.conf'")
    shop.runtime.stop(standby)
    shop.runtime.start(shop.engine.services()[standby])
    shop.engine.await_streaming(frozenset({standby}), 60)
    messages = [f.message for f in status.observe(shop).findings if f.code == "path-outside"]
    assert "path-outside" in {code for code, _, _ in assert_all_agree(shop)}
    support.sql(shop, standby, "ALTER SYSTEM RESET ident_file")
    shop.runtime.stop(standby)
    assert len(messages) == 1
    assert f"ident_file is /etc/elsewhere.conf on {standby}, outside the node's own folder" in messages[0]
