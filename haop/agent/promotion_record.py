"""Records at each promotion in a synchronous cluster whether the new primary may lack acknowledged commits.

Discarded WAL cannot show whether its commits were acknowledged, and most were only waiting for a standby. The reasons
for which some did not wait are visible at the promotion; `wal_saver` reads them when the former primary returns.
"""

import json
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

from haop.agent import commit_settings, etcd, wal_saver
from haop.agent.transport import RequestFailed


def write(config: etcd.Document, timeline: int) -> None:
    """Record the promotion of this node to a timeline."""
    keys, node = etcd.Keys.of_patroni(config), config["name"]
    state = wal_saver.read(keys, "config", "initialize")
    if json.loads(state.get("config", "{}")).get("synchronous_mode"):
        election = _at_election(keys, node)
        why = "; ".join(filter(None, (forced(election, node), _settings(config)))) or None
        value = {"system": state.get("initialize"), "why": why, "considered": _considered(election)}
        wal_saver.write(keys, f"{wal_saver.PROMOTIONS}{timeline}", json.dumps(value))


def forced(state: Mapping[str, str], node: str) -> str | None:
    """Say why a node may lack acknowledged commits, if it was promoted on request; `state` has the keys of that time.

    Patroni compares the standbys' WAL only in an automatic failover. `haop failover` compares it, and reports the risk.
    """
    request, sync = (json.loads(state.get(key) or "{}") for key in ("failover", "sync"))
    if request.get("member") != node or sync.get("leader") == node or f"{wal_saver.JUDGED}{node}" in state:
        return None
    # The key `quorum` says how many of the synchronous standbys may lack a commit.
    if node in (sync.get("sync_standby") or "").split(",") and not sync.get("quorum"):
        return None
    return f"{node} was promoted on request, as by patronictl failover, although commits did not have to wait for it"


def _considered(state: Mapping[str, str]) -> list[str] | None:
    """Return the former primary and its synchronous standbys; None if they are unknown."""
    sync = json.loads(state.get("sync") or "{}")
    return [sync["leader"], *filter(None, (sync.get("sync_standby") or "").split(","))] if sync.get("leader") else None


def _at_election(keys: etcd.Keys, node: str) -> dict[str, str]:
    """Return the keys as they were when this node took the leader key: Patroni has overwritten them since."""
    try:
        if leader := keys.read("leader").get("leader"):
            found = keys.read("failover", "sync", f"{wal_saver.JUDGED}{node}", revision=leader.revision)
            return {name: entry.value for name, entry in found.items()}
    except RequestFailed as error:  # also if that revision was compacted, so it is not repeated
        wal_saver.log(f"cannot tell whether the promotion of {node} was requested: {error}")
    return {}


def _settings(config: etcd.Document) -> str | None:
    done = ask_server(config, commit_settings.QUERY)
    if done.returncode:
        wal_saver.log(f"cannot read the settings of synchronous_commit: {done.stderr.strip()}")
    return commit_settings.reason(done.stdout.splitlines())


def ask_server(config: etcd.Document, statement: str) -> "subprocess.CompletedProcess[str]":
    """Run a statement as the superuser on the server of this patroni.yml."""
    settings = config["postgresql"]
    account = settings["authentication"]["superuser"]
    login = {
        "PGHOST": settings["parameters"]["unix_socket_directories"],
        "PGPORT": settings["listen"].rpartition(":")[2],
        "PGUSER": account["username"],
        "PGPASSWORD": account["password"],
        "PGDATABASE": settings["database"],
        "PGCONNECT_TIMEOUT": "10",
    }
    psql = [str(Path(settings["bin_dir"], "psql")), "-XAtw", "-c", statement]
    return subprocess.run(psql, check=False, capture_output=True, text=True, errors="replace", env=os.environ | login)
