"""The offsite store: an SFTP server on a machine of the lab, with the lab's keys."""

import shutil
from typing import NamedTuple

from benchmarks.survival.machine import BACKUPS, Machine
from tests.journeys.owner import Shell

_PORT = 2222


class Store(NamedTuple):
    url: str
    host_key: str
    key: str


def start_store(machine: Machine) -> Store:
    """The server ends with its machine."""
    host, keys = machine.host, machine.host.folder.parent
    options = (
        f"ListenAddress {host.address}:{_PORT}",
        f"HostKey {keys / 'host_key'}",
        f"AuthorizedKeysFile {keys / 'id.pub'}",
        "StrictModes no",
        "PidFile none",
        "PasswordAuthentication no",
        "Subsystem sftp internal-sftp",
    )
    Shell(host, "/").run(shutil.which("sshd"), "-f", "/dev/null", *(f"-o{each}" for each in options))
    url = f"sftp://{machine.name}@{host.address}:{_PORT}{BACKUPS}/shop"
    return Store(url, (keys / "host_key.pub").read_text().strip(), (keys / "id").read_text())
