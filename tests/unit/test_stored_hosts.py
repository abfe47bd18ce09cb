"""The configuration of a cluster over hosts, from its offsite service to a restored project. No server runs."""

import io
import tarfile
from datetime import UTC, datetime
from pathlib import PurePosixPath
from unittest.mock import MagicMock, Mock

import pytest

from haop.backup.files import feature, status
from haop.backup.files.records import Status
from haop.backup.service import BackupService
from haop.backup.store.access import StoreAccess
from haop.core.cluster import Cluster
from haop.core.operations import init
from haop.core.project import applied, load_folder
from haop.core.runtimes.hosts.stack import HostStack
from haop.restore.machine import plan, project, stored
from haop.restore.machine.records import STORE_RESTORE
from haop.restore.request import MachineRequest, Source

CONFIG = """
cluster = {name = "shop", postgres = 17, runtime = "hosts", engine = "patroni"}
database = {name = "shop", owner = "clerk"}
hosts = [{name = "h1", docker = "ssh://ops@h1.invalid", address = "192.0.2.1"}]
nodes = [{name = "db3", port = 5432}, {name = "db4", port = 5436}]
backup.repository = "/mnt/backups"
[offsite]
store = "s3://bucket/shop"
"""
ENV = "CLUSTER_ID=0123456789abcdef\nDATABASE_PASSWORD=former\n"
AUTHORITY = {".haop/tls/ca.crt": "certificate", ".haop/tls/ca.key": "key"}


def staged(folder, config=CONFIG):
    (folder / ".haop/tls").mkdir(parents=True)
    for name, text in {"haop.toml": config, ".env": ENV, **AUTHORITY}.items():
        (folder / name).write_text(text)
    applied.stage(made := load_folder(folder), dict)
    return made


def provided(made, present=None, service="offsite"):
    """Return what a service with current secrets gets as its configuration; None if nothing is written."""
    stack = HostStack(made, None, made.spec.hosts.host("h1"))
    files = Mock(read=lambda _service, path: present if path.name == applied.PACKED else b"digest")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(HostStack, "containers", Mock(files=files))
        patch.setattr(HostStack, "_has_digest", lambda *_: True)
        running = Mock(script=None, secrets={}, runs_haop=False, user=None)
        running.name = service
        assert not stack.provide(running), "a new configuration restarts nothing"
    if not files.put.called:
        return None
    with tarfile.open(fileobj=io.BytesIO(files.put.call_args.args[2])) as archive:
        (member,) = archive
        assert (PurePosixPath(member.name).name, member.mode) == (applied.PACKED, 0o400)
        return archive.extractfile(member).read()


def test_only_the_offsite_service_gets_the_configuration_until_that_is_declined(tmp_path):
    made, declined = staged(tmp_path / "on"), staged(tmp_path / "off", f"{CONFIG}include_configuration = false\n")
    packed = provided(made)
    assert {"hosts/haop.toml", "hosts/.env", "hosts/.haop/tls/ca.key"} <= applied.decode(packed).keys()
    assert provided(made, packed) is provided(made, service="backup") is provided(declined) is None
    assert applied.decode(provided(declined, packed)) == {}


def test_restore_writes_a_project_on_this_machine_with_the_former_passwords_and_authority(tmp_path, monkeypatch):
    packed, lineage = provided(staged(tmp_path / "lost")), MagicMock(repository=Mock(postgres=17, provisional=None))
    for name in ("repository", "choice", "lineages"):
        monkeypatch.setattr(stored, name, MagicMock())
    stored.lineages.choose.return_value = lineage
    stored.choice.find_route.return_value.backups = [Mock()]
    monkeypatch.setattr(init, "choose_runtime", lambda: Mock(runtime="compose"))
    monkeypatch.setattr(plan.applied_volume, "clusters", list)
    monkeypatch.setattr("haop.core.operations.sizing.measure", lambda *_: None)
    access, root = StoreAccess(url="s3://bucket/shop", key_id="id", key="key", password="secret"), tmp_path / "shop"

    found = stored.read(access, Source(), MagicMock(), lambda *_: packed.decode())
    request = MachineRequest(store=access.url, source=Source(), backup=str(tmp_path / "backups"))
    planned = plan.make(found, tmp_path, root, request)
    project.write(planned, is_production=False)

    written = load_folder(root)
    assert "with the hosts' databases" in " ".join(planned.lines())
    assert (bool(written.spec.hosts), written.spec.owner, written.spec.rehearsal) == (False, "clerk", True)
    assert written.secrets().values["DATABASE_PASSWORD"] == "former"
    assert {name: (root / name).read_text() for name in AUTHORITY} == AUTHORITY
    assert (root / ".haop/haop.toml.from-store").read_text() == CONFIG
    assert not STORE_RESTORE.read(written).is_new_cluster


def test_keep_records_the_end_of_the_backup_and_unkeep_forgets_it(tmp_path, monkeypatch):
    ended, states = datetime(2026, 1, 31, tzinfo=UTC), [Status(kept={"earlier": 1})]
    services = [Mock(read=Mock(return_value=Mock(backups=[Mock(id=name, ended=ended)]))) for name in "ab"]
    monkeypatch.setattr(BackupService, "all_of", lambda _cluster: services)
    monkeypatch.setattr(status.StatusStore, "update", lambda _self, change: states.append(change(states[-1])))
    for kept in (True, False):
        feature.set_kept(Mock(Cluster, project=staged(tmp_path / str(kept))), "b", kept=kept)
    assert [each.kept for each in states[1:]] == [{"earlier": 1, "b": ended.timestamp()}, {"earlier": 1}]
