"""The offsite copy over SFTP, against a local OpenSSH server."""

import json

import pytest

from haop.backup.service import OffsiteStore
from haop.backup.store.worker.reader import FOR_FETCH
from haop.core.cluster import Cluster
from haop.core.project import load_folder
from haop.errors import BadConfiguration
from tests import support
from tests.backup.offsite import lose_all_disks, sync_offsite
from tests.backup.sftp import new_key, server
from tests.backup.support import archived, await_archived, rows, take_backup, write

__all__ = ["server"]  # fixtures


def outdate_kept_listing(monkeypatch, cluster):
    """Let the listing that a fetch reuses name WAL objects which the store has replaced since. Returns their names."""
    fetch, outdated = OffsiteStore.fetch, []

    def fetch_after_replacement(*arguments, **options):
        for listing in cluster.project.root.rglob(FOR_FETCH):
            *_, objects = kept = json.loads(listing.read_text())
            for row in (row for row in objects if row[0].startswith("wal/")):
                row[0] += "~9"
                outdated.append(row[0])
            listing.write_text(json.dumps(kept))
        fetch(*arguments, **options)

    monkeypatch.setattr(OffsiteStore, "fetch", fetch_after_replacement)
    return outdated


def test_sftp_store_requires_the_pinned_host_key(runtime, server, folder, haop, monkeypatch):
    with archived(runtime) as made:
        write(made, 1, 10)
        take_backup(made)
        config, env = made.project.root / "haop.toml", made.project.root / ".env"
        env.write_text(f'{env.read_text()}OFFSITE_KEY="{(folder / "user").read_text()}"\nOFFSITE_PASSWORD=to open it\n')
        table = f'{config.read_text()}\n[offsite]\nstore = "sftp://{server}{folder}/store"\n'

        def pinned(key):
            config.write_text(f'{table}host_key = ["{key}"]\n')
            return Cluster.of(load_folder(made.project.root))

        config.write_text(table)
        with pytest.raises(BadConfiguration, match=r"offsite\.host_key: missing.*ssh-keyscan -p"):
            load_folder(made.project.root)
        cluster = pinned(new_key(folder / "other"))
        try:
            haop("-C", str(cluster.project.root), "up", "--yes")
            assert "the host has another key than offsite.host_key" in sync_offsite(cluster, fails=True).offsite_error
            assert not (folder / "store").exists()

            cluster = pinned((folder / "host.pub").read_text().strip())
            write(cluster, 11, 20)
            await_archived(cluster)
            haop("-C", str(cluster.project.root), "up", "--yes")
            sync_offsite(cluster)
            lose_all_disks(haop, cluster)
            outdated = outdate_kept_listing(monkeypatch, cluster)
            done = haop("-C", str(cluster.project.root), "restore", "cluster", "--yes")
            assert outdated
            assert rows(Cluster.of(cluster.project)) == {*range(1, 21)}, done
        finally:
            support.destroy(cluster)
