"""Keeps the WAL that a rewind or a clone is about to discard, and reports its commits.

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
from typing import NamedTuple, TypeVar

from haop.agent import commit_settings, diverged_wal, etcd
from haop.agent.diverged_wal import Diverged, Span, lsn_of
from haop.agent.transport import RequestFailed

T = TypeVar("T")

PROMOTIONS = "losses/promotions/"  # and the new timeline; see `promotion_record`
JUDGED = "losses/judged/"  # and the node that `haop failover` is promoting
_RETRY_SECONDS = 2.0
_RECORD_ATTEMPTS = 5


class Cause(NamedTuple):
    """Why commits are gone, and whether clients may have seen them acknowledged, as far as haop can see."""

    text: str
    is_loss: bool


class Report(NamedTuple):
    """Commits that are gone, with the fields of a `haop.core.state.records.failover.Loss`."""

    fields: etcd.Document
    is_loss: bool  # else they were waiting for a standby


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
    commits = discarded_commits(config, wal, kept=kept)
    if not folder.exists():
        _fill(folder, wal, store, commits.fields if commits and commits.is_loss else None)
    if commits:
        report(keys, commits)
    log(f"WAL that only {node} has, {lsn_of(wal.begin)} to {lsn_of(wal.end)}, is kept in {folder}")


def discarded_commits(config: etcd.Document, wal: Diverged, *, kept: str | None) -> Report | None:
    """Return the report of discarding this WAL; None if it has no commit."""
    if not wal.may_have_commits:
        return None
    node, state = config["name"], read_sync_keys(etcd.Keys.of_patroni(config), wal.timeline)
    cause = cause_of(state, wal.timeline, f"{node} has discarded them to follow it")
    if not cause.is_loss and (why := _own_reason(config, _promotion_after(state, wal.timeline))):
        cause = Cause(f"{cause.text}; {why}", is_loss=True)
    return report_of(node, wal.timeline, wal.begin, wal.end, cause, kept=kept)


def _own_reason(config: etcd.Document, promotion: etcd.Document) -> str | None:
    """Say why commits that this node discards were acknowledged, where only this node can tell."""
    node = config["name"]
    # Patroni takes a failed standby from the synchronous ones, also if the others still lack what it has confirmed.
    if node not in (promotion.get("considered") or [node]):
        return f"{node} had received them as a standby, and Patroni did not compare its WAL"
    return (
        commit_settings.reason([node]) if commit_settings.is_altered(Path(config["postgresql"]["data_dir"])) else None
    )


def read_sync_keys(keys: etcd.Keys, timeline: int) -> dict[str, str]:
    """Read the keys for `cause_of`, and wait some seconds for a new primary that has yet to record its promotion."""
    for _ in range(_RECORD_ATTEMPTS):
        state = read(keys, "config", "initialize", "sync-since", PROMOTIONS)
        if not commits_waited(state, timeline) or _promotion_after(state, timeline):
            break
        time.sleep(_RETRY_SECONDS)
    return state


def cause_of(state: Mapping[str, str], timeline: int, fate: str) -> Cause:
    """Judge the commits at the end of a timeline by the keys of etcd; `fate` says what has become of their node."""
    text = f"Patroni promoted a standby without them, and {fate}"
    if not commits_waited(state, timeline):
        return Cause(text, is_loss=True)
    why = _promotion_after(state, timeline).get("why")
    return Cause(f"{text}; {why}", is_loss=True) if why else Cause(text, is_loss=False)


def _promotion_after(state: Mapping[str, str], timeline: int) -> etcd.Document:
    """Return the record of the promotion that has ended a timeline; empty if there is none."""
    records = {int(key.removeprefix(PROMOTIONS)): json.loads(state[key]) for key in state if key.startswith(PROMOTIONS)}
    later = (records[each] for each in sorted(records) if each > timeline)
    return next((each for each in later if each["system"] == state.get("initialize")), {})


def commits_waited(state: Mapping[str, str], timeline: int) -> bool:
    """Whether the cluster was synchronous at the end of a timeline, by these keys of etcd.

    By itself, Patroni then promotes only a standby that has every commit which a standby has confirmed.
    """
    since = json.loads(state.get("sync-since", "{}"))  # haop.core.engines.patroni.dynamic_configuration writes it
    is_earlier = "system" in since and since["system"] == state.get("initialize") and timeline < since["timeline"]
    return bool(json.loads(state.get("config", "{}")).get("synchronous_mode")) and not is_earlier


def log(message: str) -> None:
    sys.stderr.write(f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S}.000 UTC [{os.getpid()}] WARNING:  haop: {message}\n")


def report_of(
    node: str, timeline: int, begin: int, end: int | None, cause: Cause, *, kept: str | None = None
) -> Report:
    """Return the report of the commits in a range of a node's WAL."""
    at = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC"
    fields = {"node": node, "timeline": timeline, "begin": begin, "end": end, "why": cause.text, "kept": kept, "at": at}
    return Report(fields, cause.is_loss)


def report(keys: etcd.Keys, commits: Report) -> None:
    """Record commits in etcd as lost or as discarded, once etcd answers."""
    name = "{node}-{timeline}-{begin}-{end}".format_map(commits.fields)
    write(keys, f"losses/{'open' if commits.is_loss else 'discarded'}/{name}", json.dumps(commits.fields))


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
