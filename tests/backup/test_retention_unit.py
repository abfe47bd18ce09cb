"""`backup.keep = "6m"` may mean minutes or months, so nothing is pruned."""

import json
import os
import re
import time
from unittest.mock import Mock

import pytest

from haop.backup.config import Archive
from haop.backup.service import BackupService
from haop.backup.store.rules.objects import Listed
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.inventory import Inventory
from haop.backup.store.worker.pruning import prune_lineage
from haop.backup.store.worker.session import Session
from haop.backup.store.worker.settings import Settings
from haop.backup.store.worker.timers import Timers
from haop.core.cluster import Cluster
from haop.core.project import load_folder
from haop.model.config.table import Table
from haop.system.clock import SYSTEM_CLOCK
from tests import support
from tests.backup.made_up import FIRST, SECOND, Machine
from tests.backup.support import archived, repository, take_backup, with_repository


def set_keep(cluster, keep):
    config = cluster.project.root / "haop.toml"
    config.write_text(re.sub(r'(?m)^keep = ".*"', f'keep = "{keep}"', config.read_text()))
    return Cluster.of(load_folder(cluster.project.root))


def warnings(done):
    document = json.loads(done.out)
    found = [finding for part in document.get("checks", [document]) for finding in part["findings"]]
    return [finding for finding in found if finding["code"] == "backup-keep-ambiguous"]


@pytest.mark.quick
@pytest.mark.parametrize(("keep", "seconds"), [("6m", None), ("0.5m", None), ("6min", 360), ("6mo", 186 * 86400)])
def test_only_m_is_ambiguous(keep, seconds):
    archive = Archive.from_table(Table("backup", {"repository": "/backups", "keep": keep}), given=True)
    assert archive.keep_seconds == seconds


@pytest.mark.quick
def test_doctor_warns_of_ambiguous_keep(folder, haop):
    cluster = with_repository(support.make_project(folder / "shop"), folder / "backups", 'keep = "6m"')
    (warning,) = warnings(haop("-C", "shop", "doctor", "--json"))
    assert warning["severity"] == "warning"
    assert "6 minutes or 6 months" in warning["message"]
    assert '"6min" for minutes or "6mo" for months' in warning["hint"]
    set_keep(cluster, "6mo")
    assert warnings(haop("-C", "shop", "doctor", "--json")) == []


@pytest.mark.quick
def test_salvage_remove_refuses_an_age_that_may_be_months(folder, haop):
    kept = support.make_project(folder / "shop").project.dot_haop / "salvage" / "db1-old"
    kept.mkdir(parents=True)
    meta = {"node": "db1", "timeline": 2, "from_lsn": "0/1", "to_lsn": "0/2", "kept_at": "20200101T000000Z"}
    (kept / "meta.json").write_text(json.dumps(meta))
    assert haop("-C", "shop", "salvage", "remove", "--older", "600mo", "--yes").code == 0
    assert kept.exists()
    done = haop("-C", "shop", "salvage", "remove", "--older", "600m", "--yes")
    assert (done.code, kept.exists()) == (2, True)
    assert "600min or 600mo" in done.err


@pytest.mark.quick
@pytest.mark.parametrize(("keep", "deleted"), [("6m", []), ("6min", [f"backups/{FIRST}.info"])])
def test_offsite_deletes_nothing_with_ambiguous_keep(folder, keep, deleted):
    """Prunes with the service's environment, and a store that lists one object of seven minutes."""
    made = support.make_project(folder / "shop")
    env = made.project.root / ".env"
    env.write_text(f"{env.read_text()}OFFSITE_KEY_ID=a\nOFFSITE_KEY=b\nOFFSITE_PASSWORD=to open it\n")
    cluster = with_repository(made, folder / "backups", f'keep = "{keep}"\n[offsite]\nstore = "s3://bucket"')
    machine = Machine(folder / "machine", "", HAOP_KEEP=cluster.services()["offsite"].environment["HAOP_KEEP"])
    machine.put_backup(SECOND, 1)
    machine.put("offsite.removed", f"backups/{FIRST}.info\n")
    stored_at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(time.time() - 420))
    rclone = Mock(names=lambda *_: [], sizes=lambda *_: {}, store=Mock(sftp=None))
    rclone.objects.return_value = [Listed(f"backups/{FIRST}.info", 1, stored_at)]
    settings, timers = Settings.from_variables(machine.environment), Timers(SYSTEM_CLOCK)
    session = Session(settings=settings, rclone=rclone, folder=Folder(machine.home), work=folder, timers=timers)
    inventory = Inventory(session)
    for name in ("wal", "backups"):
        inventory.refresh(name)
    prune_lineage(session, inventory)
    assert [call.args[0] for call in rclone.delete_one.call_args_list] == deleted


def test_nothing_is_pruned_while_keep_is_ambiguous(runtime, haop):
    with archived(runtime, more='times = []\nkeep = "0min"\nminimum = 1') as clear:
        root, home = str(clear.project.root), repository(clear)
        first = take_backup(clear)
        take_backup(clear)
        (abandoned := home / "abandoned" / "old").mkdir(parents=True)
        for path in (abandoned.parent, abandoned):
            os.chown(path, home.stat().st_uid, home.stat().st_gid)
        os.utime(abandoned, (time.time() - 3 * 86400,) * 2)

        def contents():
            segments = (path.name[:24] for path in home.glob("wal/0*"))
            return {*home.glob("backups/*"), *home.glob("abandoned/*"), *segments}

        stored = contents()

        ambiguous = set_keep(clear, "0m")
        for options in ((), ("--yes",)):  # before and after the restart of the service
            assert len(warnings(haop("-C", root, "up", "--json", *options))) == 1
            done = haop("-C", root, "backup", "prune", "--yes")
            assert (done.code, done.out) == (0, "")
            assert "0 minutes or 0 months" in done.err
            assert BackupService.of(ambiguous).run("prune") == ""  # as the schedule and a full disk call it
            assert stored - contents() == set()

        set_keep(clear, "0min")
        assert warnings(haop("-C", root, "up", "--json", "--yes")) == []
        assert haop("-C", root, "backup", "prune", "--yes").out == f"removed {first}\n"
        assert not abandoned.exists()
