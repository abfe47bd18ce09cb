"""The entry of a node's container: becomes Patroni. With `fast_failover` it first waits for the host's cut, if any."""

import json
import os
import re
import signal
import sys
from pathlib import Path
from typing import Any

from haop.agent import data_directory

_NOT_MOUNTED = 72  # haop knows this exit code
_CONFIG = "/etc/haop/patroni.yml"
_OF_CLIENTS = re.compile(
    r"PG(APPNAME|CHANNELBINDING|GSS.*|HOST.*|OPTIONS|PASSWORD|PORT|REQUIRE.*|SERVICE|SSL.*|TARGETSESSIONATTRS)"
)
# Not in this interpreter: Patroni's child processes would run the launcher again, as their main module.
_RUN = "import sys; sys.path[0] = '/etc/haop/haop.zip'; from haop.agent.patroni import main; main()"


def patroni_config() -> dict[str, Any]:
    return dict(json.loads(Path(_CONFIG).read_text(encoding="utf-8")))


def main() -> None:
    """Replace this process by Patroni."""
    # SIGTERM gets no handler, which would lose a signal just before `execv`: below Docker's init it ends the process.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a reload must not end a Patroni that is starting
    # The image may set libpq's variables for its own clients; its PGPASSWORD would break the replication.
    for name in [*filter(_OF_CLIENTS.fullmatch, os.environ)]:
        del os.environ[name]
    config = patroni_config()
    _prepare(Path(config["postgresql"]["data_dir"]))
    if config.get("haop", {}).get("fast_failover"):
        from haop.agent import etcd, fast_failover  # noqa: PLC0415 - would delay the start of every other node

        fast_failover.await_cut(etcd.Keys.of_patroni(config), config["name"])
    os.execv(sys.executable, (sys.executable, "-c", _RUN, _CONFIG, *sys.argv[1:]))  # noqa: S606 - a fixed program


def _prepare(data: Path) -> None:
    """Exit if the data directory's disk is not mounted; else record the mount, and remove stale lock files.

    Waiting would not help: a container sees a later mount only after a restart.
    """
    if not data_directory.is_mounted(data):
        from haop.agent.wal_saver import log  # noqa: PLC0415 - see above

        log("the disk of this node's volume is not mounted")
        sys.exit(_NOT_MOUNTED)
    data_directory.remember_mount(data)
    data_directory.remove_stale_locks(data)
