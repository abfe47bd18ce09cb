"""The entry of a node's container: becomes Patroni. With `fast_failover` it first waits for the host's cut, if any."""

import json
import os
import signal
import sys
from pathlib import Path

PATRONI = ("/opt/patroni/bin/patroni", "/etc/haop/patroni.yml")


def main() -> None:
    """Replace this process by Patroni."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # process 1 ignores SIGTERM unless it has a handler
    config = json.loads(Path(PATRONI[1]).read_text(encoding="utf-8"))
    if config.get("haop", {}).get("fast_failover"):
        from haop.agent import etcd, fast_failover  # noqa: PLC0415 - would delay the start of every other node

        members = [f"https://{member}" for member in config["etcd3"]["hosts"]]
        fast_failover.await_cut(etcd.Keys(members, f"{config['namespace']}{config['scope']}/"), config["name"])
    os.execv(PATRONI[0], (*PATRONI, *sys.argv[1:]))  # noqa: S606 - a fixed program
