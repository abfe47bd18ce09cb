"""The offsite copy over SFTP, against a local OpenSSH server."""

import getpass
import shutil
import socket
import subprocess
from contextlib import suppress

import pytest

from haop.backup.service import OffsiteStore
from haop.core.cluster import Cluster
from haop.core.project import load_folder
from haop.errors import BadConfiguration
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, await_archived, rows, take_backup, write
from tests.backup.test_offsite import lose_all_disks, sync_offsite
from tests.conftest import REQUIRED


def new_key(path):
    subprocess.run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path), check=True)
    return path.with_suffix(".pub").read_text().strip()


@pytest.fixture
def server(folder):
    """Start sshd and yield its address. The key pairs `host` and `user` are in the folder."""
    if not (sshd := shutil.which("sshd")) or not shutil.which("rclone"):
        (pytest.fail if "hosts" in REQUIRED else pytest.skip)("needs sshd and rclone")
    host, port = "127.0.0.1", support.free_ports(1)
    new_key(folder / "host")
    new_key(folder / "user")
    options = {
        "ListenAddress": f"{host}:{port}",
        "HostKey": folder / "host",
        "AuthorizedKeysFile": folder / "user.pub",
        "StrictModes": "no",
        "PidFile": "none",
        "Subsystem": "sftp internal-sftp",
        "ForceCommand": "internal-sftp",
        "PasswordAuthentication": "no",
    }
    subprocess.run(("mkdir", "-p", "/run/sshd"), check=False)

    def listens():
        with suppress(OSError), socket.create_connection((host, port)):
            return True

    with subprocess.Popen(
        (sshd, "-D", "-f", "/dev/null", *(f"-o{key} {value}" for key, value in options.items()))
    ) as process:
        try:
            wait_until(listens, deadline=10, waiting_for="sshd")
            yield f"{getpass.getuser()}@{host}:{port}"
        finally:
            process.terminate()


def outdate_kept_listing(monkeypatch, cluster, scratch):
    """Let the listing that a fetch reuses name WAL objects which the store has replaced since. Returns their names."""
    fetch, outdated = OffsiteStore.fetch, []

    def fetch_after_replacement(*arguments):
        for listing in cluster.project.root.rglob("listing.tar"):
            shutil.unpack_archive(listing, scratch)
            objects = [line.split() for line in (scratch / "objects").read_text().splitlines()]
            for each in (each for each in objects if each[0].startswith("wal/")):
                each[1] = f"{each[0]}~9"
                outdated.append(each[1])
            (scratch / "objects").write_text("".join(f"{' '.join(each)}\n" for each in objects))
            shutil.make_archive(listing.with_suffix(""), "tar", scratch)
        fetch(*arguments)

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
            outdated = outdate_kept_listing(monkeypatch, cluster, folder / "listing")
            done = haop("-C", str(cluster.project.root), "up", "--from-backup", "--yes")
            assert outdated
            assert rows(Cluster.of(cluster.project)) == {*range(1, 21)}, done
        finally:
            support.destroy(cluster)
