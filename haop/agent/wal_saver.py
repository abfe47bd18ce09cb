"""Keeps the WAL that a rewind or a clone is about to discard, and reports its acknowledged commits as lost.

The WAL goes where the node script of one machine puts it, and `haop.core.engines.discarded_wal` collects it from there.
The loss goes to etcd, where `haop.core.project.losses` reads it for every operator and for the notifier.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

from haop.agent import diverged_wal, etcd
from haop.agent.diverged_wal import Diverged, Span, lsn_of
from haop.agent.transport import RequestFailed

T = TypeVar("T")

SYNC_KEYS = ("config", "initialize", "sync-since")  # for `commits_waited`
_RETRY_SECONDS = 2.0


def find(config: etcd.Document, conninfo: str) -> Diverged | None:
    """The WAL of the stopped node of this patroni.yml that the server at `conninfo` lacks.

    Raises:
        subprocess.CalledProcessError: that server does not answer.
    """
    settings = config["postgresql"]
    if not (segments := diverged_wal.written_segments(Path(settings["data_dir"], "pg_wal"))):
        return None
    return diverged_wal.find(Path(settings["bin_dir"]), segments, history_of(config, conninfo))


def save(config: etcd.Document, wal: Diverged, store: Callable[[Path, Path], object]) -> None:
    """Keep the WAL, by copying or linking with `store`, and record the loss. It waits for etcd, and can be repeated.

    Raises:
        OSError: the WAL cannot be kept.
    """
    node, now, keys = config["name"], datetime.now(UTC), etcd.Keys.of_patroni(config)
    discarded = Path(f"{config['postgresql']['data_dir']}.discarded")
    extent = f"{wal.timeline}-{lsn_of(wal.begin)}-{lsn_of(wal.end)}".replace("/", "_")
    folder = next(discarded.glob(f"{extent}-*"), discarded / f"{extent}-{now:%Y%m%dT%H%M%SZ}")
    kept = f".haop/salvage/{node}-{folder.name} of the first operator to run haop salvage list or haop up"
    loss = acknowledged_loss(config, wal, kept=kept)
    if not folder.exists():
        _fill(folder, wal, store, loss)
    if loss:
        report(keys, loss)
    log(f"WAL that only {node} has, {lsn_of(wal.begin)} to {lsn_of(wal.end)}, is kept in {folder}")


def acknowledged_loss(config: etcd.Document, wal: Diverged, *, kept: str | None) -> etcd.Document | None:
    """The loss that discarding this WAL causes; None if it has no acknowledged commit."""
    node = config["name"]
    if not wal.may_have_commits or commits_waited(read(etcd.Keys.of_patroni(config), *SYNC_KEYS), wal.timeline):
        return None
    why = f"Patroni promoted a standby without them, and {node} has discarded them to follow it"
    return loss_of(node, wal.timeline, wal.begin, wal.end, why, kept=kept)


def commits_waited(state: Mapping[str, str], timeline: int) -> bool:
    """Whether the commits at the end of a timeline waited for a standby, by these keys of etcd.

    Patroni then promotes only a standby that has all acknowledged ones: the discarded commits were still waiting.
    """
    since = json.loads(state.get("sync-since", "{}"))  # haop.core.engines.patroni.dynamic_configuration writes it
    is_earlier = "system" in since and since["system"] == state.get("initialize") and timeline < since["timeline"]
    return bool(json.loads(state.get("config", "{}")).get("synchronous_mode")) and not is_earlier


def log(message: str) -> None:
    sys.stderr.write(f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S}.000 UTC [{os.getpid()}] WARNING:  haop: {message}\n")


def loss_of(
    node: str, timeline: int, begin: int, end: int | None, why: str, *, kept: str | None = None
) -> etcd.Document:
    """The fields of a `haop.core.project.losses.Loss`."""
    at = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC"
    return {"node": node, "timeline": timeline, "begin": begin, "end": end, "why": why, "kept": kept, "at": at}


def report(keys: etcd.Keys, loss: etcd.Document) -> None:
    """Record a loss in etcd as open, once etcd answers."""
    write(keys, "losses/open/{node}-{timeline}-{begin}-{end}".format_map(loss), json.dumps(loss))


def read(keys: etcd.Keys, *names: str) -> dict[str, str]:
    """The values of these keys, once etcd answers."""
    return {name: entry.value for name, entry in _patiently(lambda: keys.read(*names)).items()}


def write(keys: etcd.Keys, name: str, value: str | None) -> None:
    """Set a key, or delete it with None, once etcd answers."""
    _patiently(lambda: keys.write({name: value}, (), {}))


def _patiently(request: Callable[[], T]) -> T:
    """Repeat a request until etcd answers, and return the result.

    Nothing is discarded before etcd has answered. Patroni knew the leader a moment ago, so it soon does.
    """
    while True:
        try:
            return request()
        except RequestFailed as error:
            log(f"waiting for etcd, which keeps the record of lost commits: {error}")
            time.sleep(_RETRY_SECONDS)


def history_of(config: etcd.Document, conninfo: str) -> list[Span]:
    """The history of the server at `conninfo`; raises `subprocess.CalledProcessError` if it does not answer."""
    settings = config["postgresql"]
    account = settings["authentication"]["replication"]

    def ask(command: str) -> str:
        psql = [str(Path(settings["bin_dir"], "psql")), "-XAtw", "-c", command, "-d"]
        return subprocess.run(
            [*psql, f"{conninfo} user='{account['username']}' replication=true connect_timeout=10"],
            check=True,
            stdout=subprocess.PIPE,
            text=True,
            errors="replace",
            env={**os.environ, "PGPASSWORD": account["password"]},
        ).stdout

    timeline = int(ask("IDENTIFY_SYSTEM").split("|")[1])
    text = ask(f"TIMELINE_HISTORY {timeline}").partition("|")[2] if timeline > 1 else ""
    return diverged_wal.history(timeline, text)


def _fill(folder: Path, wal: Diverged, store: Callable[[Path, Path], object], loss: etcd.Document | None) -> None:
    """Create the folder with the WAL segments and the record of the loss, and flush it.

    The folder gets its name when it is complete. It has the loss because etcd may lose its data.
    """
    making = folder.with_name(".making")
    shutil.rmtree(making, ignore_errors=True)
    try:
        making.mkdir(parents=True)
        for segment in wal.segments:
            store(segment, making / segment.name)
        if loss:
            (making / "loss.json").write_text(json.dumps(loss), encoding="utf-8")
        for path in (*making.iterdir(), making):
            sync(path)
        making.rename(folder)
    finally:
        shutil.rmtree(making, ignore_errors=True)
    sync(folder.parent)
    sync(folder.parent.parent)


def sync(path: Path) -> None:
    """Flush a file or a folder."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
