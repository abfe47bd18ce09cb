"""An SFTP server of OpenSSH, and its keys."""

import getpass
import shutil
import socket
import subprocess
from contextlib import suppress

import pytest

from haop.system.waiting import wait_until
from tests import support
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
