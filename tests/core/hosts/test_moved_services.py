"""What goes on after `haop move`, such as the backups; and that haop names what does not."""

import json

import pytest

from haop.backup import commands
from haop.backup.choice import Target
from haop.backup.files.status import StatusStore
from haop.core.cluster import Cluster
from haop.core.project import load, toml_text
from haop.model.service import State
from tests import support
from tests.backup.offsite import sync_offsite
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import (
    await_archived,
    cleaned_up,
    restored_rows,
    rows,
    take_backup,
    time_between_commits,
    with_repository,
    write,
)
from tests.conftest import require_compose
from tests.core.hosts.support import Writer, move_target
from tests.monitoring.support import docker_bridge_address
from tests.releases.versions import append

pytestmark = pytest.mark.timeout(1200)


def test_moved_cluster_is_backed_up_and_copied_offsite(haop, folder):
    require_compose()
    made = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
    append(made.project.root / ".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=secret")
    with Store(docker_bridge_address()).running() as store:
        offsite = f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"\ninclude_configuration = true\n'
        made = with_repository(made, folder / "backups", f"times = []\naccept_same_disk = true\n{offsite}")
        with support.running(made) as old, move_target(old, folder / "new") as new:
            write(old, 1, 10)
            take_backup(old)
            sync_offsite(old)
            done = haop("-C", "old", "move", "new", "--yes")
            assert (done.code, "is not copied" in done.err) == (0, False), done.err + done.out
            assert {old.runtime.state(name).state for name in old.project.spec.sidecars} == {State.STOPPED}
            assert new.runtime.state("offsite").state is State.RUNNING
            write(new, 11, 20)
            newest = take_backup(new)
            for command, names in (("keep", [newest]), ("unkeep", [])):
                assert haop("-C", "new", "backup", command, newest).code == 0
                assert [*StatusStore.of(new.project).read().kept] == names
            await_archived(new)
            assert restored_rows(new, Target()) == {*range(1, 21)}
            before_drop = time_between_commits().isoformat()
            support.sql(new, support.primary_of(new), "DROP TABLE ledger", database="shop")
            listed = haop("-C", "new", "backup", "changes", "--json")
            assert listed.code == 0, listed
            changes = json.loads(listed.out)["changes"]
            assert [(each["kind"], each["table"]) for each in changes] == [("dropped", "ledger")]
            sync_offsite(new)
            assert newest in {each.id for line in commands.offsite_contents(new) for each in line.repository.backups}

        (folder / "empty").mkdir()
        kept = next(folder.glob("old/.haop/*-recovery.env"))
        done = haop("-C", "empty", "restore", "machine", str(kept), "--to-time", before_drop, "--yes")
        print(done.out, done.err)
        with cleaned_up(folder / "empty") as restored:
            assert (done.code, "of a cluster over hosts" in done.out) == (0, True)
            assert not restored.project.spec.hosts
            assert restored.secrets.values["DATABASE_PASSWORD"] == new.secrets.values["DATABASE_PASSWORD"]
            for path in (".haop/tls/ca.crt", ".haop/tls/ca.key"):
                assert (restored.project.root / path).read_text() == (new.project.root / path).read_text()
            assert "[[hosts]]" in (restored.project.root / ".haop/haop.toml.from-store").read_text()
            assert rows(restored) == {*range(1, 21)}
            assert restored.project.spec.sidecars["backup"].keep_monthly == 3


def test_asynchronous_cluster_moves_to_three_nodes_whose_commits_wait_and_back(haop, folder):
    require_compose()
    made = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES)
    made = with_repository(made, folder / "backups", "times = []\naccept_same_disk = true\n")
    with support.running(made) as old, move_target(old, folder / "new", nodes=3) as new:
        take_backup(old)
        ends = [new.runtime.endpoint(node.name) for node in new.project.spec.nodes]
        with Writer(old, [(end.host, end.port) for end in ends]) as writer:
            assert (done := haop("-C", "old", "move", "new", "--yes")).code == 0, done
            assert 'cluster.durability: "async" becomes "sync"' in done.err
            states = "SELECT sync_state FROM pg_stat_replication WHERE application_name LIKE 'db%'"
            assert "quorum" in {state for (state,) in support.sql(new, support.primary_of(new), states)}
            assert new.project.spec.sync_strict
            writer.await_more()
            assert (done := haop("-C", "old", "move", "--back", "--yes")).code == 0, done.out + done.err
            writer.await_more()
        kept = support.sql(old, support.primary_of(old), "SELECT n FROM moved", database="shop")
        assert {*writer.acknowledged} <= {n for (n,) in kept}
        assert support.sql(old, support.primary_of(old), "SHOW synchronous_standby_names") == [("",)]


def test_move_keeps_the_settings_of_init_scripts_and_names_what_is_lost(haop, folder):
    require_compose()
    made = support.make_project(folder / "old", runtime="compose", postgres=support.PATRONI_POSTGRES, redis=True)
    config, scripts = made.project.root / "haop.toml", made.project.root / "init"
    scripts.mkdir()
    (scripts / "1.sh").write_text('echo "shared_preload_libraries = auto_explain" >>"$PGDATA/postgresql.conf"\n')
    config.write_text(toml_text.with_table(config.read_text(), "compose", {"init_scripts": "init"}))
    with support.running(Cluster.of(load(made.project.root))) as old, move_target(old, folder / "new") as new:
        support.sql(old, "db1", "CREATE UNLOGGED TABLE public.baskets AS SELECT 1 AS id")
        done = haop("-C", "old", "move", "new", "--yes")
        assert done.code == 0, done
        for node in new.project.spec.nodes:
            assert support.sql(new, node.name, "SHOW shared_preload_libraries") == [("auto_explain",)]
        assert "unlogged tables are empty after the move: postgres.public.baskets" in done.err
        assert support.sql(new, support.primary_of(new), "TABLE public.baskets") == []

        unconfirmed = haop("-C", "old", "down", "--volumes")
        assert (unconfirmed.code, "have not moved, with their data: redis" in unconfirmed.err) == (2, True), unconfirmed

        support.sql(new, support.primary_of(new), "INSERT INTO public.baskets VALUES (2)")
        assert haop("-C", "new", "restart", "--yes").code == 0
        assert support.sql(new, support.primary_of(new), "TABLE public.baskets") == [(2,)]
        assert "empty after the next start: postgres.public.baskets" in haop("-C", "new", "down").err
        assert (done := haop("-C", "new", "up")).code == 0, done
        assert support.sql(new, support.primary_of(new), "TABLE public.baskets") == []
