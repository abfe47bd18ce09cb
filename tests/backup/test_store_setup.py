"""`--offsite` of init, protect and adopt, and the recovery file."""

import json

import pytest

from haop.backup import commands
from haop.backup.store import hooks as store_hooks
from haop.backup.store import recovery_file
from haop.core.cluster import Cluster
from haop.core.project import load
from haop.errors import HaopError
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests import support
from tests.backup.sftp import server  # noqa: F401 - a fixture
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.store_setup import URL, edit_env, export, init, store
from tests.bridge import docker_bridge
from tests.steps.protect.stack import plain

__all__ = ["init", "store"]  # fixtures


def assert_refused(done, *texts):
    assert (done.code, [text for text in texts if text not in done.err]) == (2, []), done


def test_refusal_leaves_no_project_and_no_object(haop, init, store, folder, monkeypatch):
    store.bucket.put_object(Key="photos/cat.jpg", Body=b"cat")
    assert_refused(init("shop", f"s3://{BUCKET}/photos"), "has other files", "haop restore machine")
    assert_refused(init("shop", "s3://missing/shop"), "bucket exists")
    assert_refused(init("shop", runtime="compose"), "the container itself")
    assert_refused(haop("init", "shop", "--no-backup", "--offsite", URL), "exclude each other")
    assert_refused(haop("init", "shop", "--backup", URL), "--offsite URL")
    monkeypatch.setenv("OFFSITE_KEY", "wrong")
    assert_refused(init("shop"), "OFFSITE_KEY")
    assert ([*folder.iterdir()], [each.key for each in store.bucket.objects.all()]) == ([], ["photos/cat.jpg"])


def test_store_with_a_leftover_probe_gets_the_copy_of_one_cluster(haop, init, store, folder, monkeypatch, *, caplog):
    store.denies_delete = True
    assert "refuses deletions" in init("abandoned").out
    done, root = init("shop"), folder / "shop"
    file = root / ".haop/shop-recovery.env"
    kept = recovery_file.read(file)
    assert (done.out.split()[-1], file.stat().st_mode & 0o777) == (str(file), 0o600)
    assert kept["OFFSITE_PASSWORD"] not in done.out + done.err
    try:
        assert haop("-C", "shop", "up").code == 0
        assert "recovery file" not in caplog.text
        wait_until((folder / "shop-b/offsite.copied").exists, deadline=90, waiting_for="the first upload")
        assert_refused(init("other"), "OFFSITE_PASSWORD is not set")
        assert_refused(init("other", str(file)), "backups of another database", "haop restore machine")
        monkeypatch.setenv("OFFSITE_PASSWORD", "wrong")
        assert_refused(init("other"), "another OFFSITE_PASSWORD")

        config = (
            (root / "haop.toml").read_text().replace("# include_configuration = true", "include_configuration = false")
        )
        (root / "haop.toml").write_text(config.replace(URL, f"{URL}2"))
        haop("-C", "shop", "up", "--yes")
        assert "new recovery file" in caplog.text
        found = {each["code"]: each for each in json.loads(haop("-C", "shop", "status", "--json").out)["findings"]}
        assert "remove include_configuration" in found["offsite-data-only"]["hint"]
        assert recovery_file.read(file) == kept | {"OFFSITE_STORE": f"{URL}2"}
        assert [*map(recovery_file.read, root.glob(".haop/former-stores/*"))] == [kept]

        cluster = Cluster.of(load(root))
        cluster.runtime.stop("offsite")
        store.fault = 500
        cluster.runtime.start(cluster.sidecar("offsite"))
        wait_until(lambda: commands.health(cluster).offsite_error, deadline=90, pause=1, waiting_for="the error")
        monkeypatch.setattr(store_hooks, "_FIRST_COPY_SECONDS", 0)
        with pytest.raises(HaopError, match="the offsite copy does not"):
            store_hooks.await_first_copy(cluster, NO_PROGRESS)
    finally:
        support.destroy(Cluster.of(load(root)))


def test_recovery_file_has_the_private_key_that_a_path_names(init, server, folder, monkeypatch):  # noqa: F811
    url = f"sftp://{server}{folder}/store"
    export(monkeypatch, key="user", host_key=(folder / "user.pub").read_text())
    assert_refused(init("shop", url), "key mismatch")
    export(monkeypatch, key="user", host_key=(folder / "host.pub").read_text())
    assert init("shop", url).code == 0
    export(monkeypatch)
    (folder / "user").unlink()
    assert init("other", "shop/.haop/shop-recovery.env").code == 0
    assert [*(folder / "store").iterdir()] == []


@pytest.mark.runtimes("compose")
@pytest.mark.timeout(1800)
def test_store_goes_from_protect_to_adopt_and_back(runtime, monkeypatch):
    with plain() as shop, Store(docker_bridge()).running() as store:
        export(monkeypatch, endpoint=store.url, key_id=KEY_ID, key=KEY)
        command = ("protect", "db", "--backup", str(shop.repository), "--no-backup-files", "--offsite", URL)
        assert "the passwords of .env" in shop.haop(*command, "--dry-run")
        assert [*store.bucket.object_versions.all()] == []

        file = shop.project / f".haop/{shop.project.name}-recovery.env"
        expected = {"store": URL, "recovery_file": str(file), "has_backup": True}
        assert shop.haop(*command, "--yes", "--json")["offsite"] == expected
        kept = file.read_text()
        export(monkeypatch)
        assert shop.haop(*command, "--json")["offsite"] == expected

        password = recovery_file.read(file)["OFFSITE_PASSWORD"]
        edit_env(shop.project, password="second")
        assert "a new password needs a new path" in shop.haop(*command, "--yes", code=2)
        assert "keeps its OFFSITE_PASSWORD" in shop.haop("protect", "db", "--yes", code=3)
        ports = str(support.free_ports(3))
        assert "keeps its OFFSITE_PASSWORD" in shop.haop("adopt", "db", "--yes", "--first-port", ports, code=3)
        assert load(shop.project).secrets().values["OFFSITE_PASSWORD"] == password
        edit_env(shop.project, password=password)
        assert shop.haop("adopt", "db", "--offsite", URL, "--json")["offsite"] == expected
        shop.haop("adopt", "--undo", "--yes")
        file.unlink()  # as after haop join
        assert f"{file}, which opens" in shop.haop("protect", "--undo", "--yes")
        assert file.read_text() == kept
