"""Reports that commits may be lost if a former primary returns without its data: then no WAL can show which.

Patroni's callback marks a primary in etcd. The mark stays until the node follows a later timeline, or is cloned.
"""

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from haop.agent import diverged_wal, etcd, promotion_record, start, wal_saver
from haop.agent.diverged_wal import Span

_POLL_SECONDS, _PROMOTION_POLL_SECONDS = 2.0, 0.05
_TIMELINE = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) WHERE NOT pg_is_in_recovery()"


def mark(config: etcd.Document, *, is_promoted: bool) -> None:
    """Record the timeline of this primary."""
    keys, timeline = etcd.Keys.of_patroni(config), _await_timeline(config)
    value = json.dumps({"system": wal_saver.read(keys, "initialize").get("initialize"), "timeline": timeline})
    wal_saver.write(keys, _key(config), value)
    if is_promoted:
        promotion_record.write(config, timeline)


def unmark_once_following(config: etcd.Document) -> None:
    """Wait until this former primary has WAL of a later timeline, then remove its mark.

    At its start as a standby its WAL may still be the only copy. Patroni's next callback ends the wait.
    """
    keys, folder = etcd.Keys.of_patroni(config), Path(config["postgresql"]["data_dir"], "pg_wal")
    if not (found := wal_saver.read(keys, _key(config)).get(_key(config))):
        return
    while _timeline(folder) <= json.loads(found)["timeline"]:
        time.sleep(_POLL_SECONDS)
    unmark(config)


def unmark(config: etcd.Document) -> None:
    """Delete the key in etcd that marks this node as a former primary."""
    wal_saver.write(etcd.Keys.of_patroni(config), _key(config), None)


def report_missing_data(config: etcd.Document, conninfo: str) -> None:
    """Report the last commits of this node without WAL, if it is marked.

    Raises:
        subprocess.CalledProcessError: the server at `conninfo` does not answer.
    """
    keys, node = etcd.Keys.of_patroni(config), config["name"]
    state = wal_saver.read(keys, _key(config), "losses/covered/", "initialize")
    marked = json.loads(state.get(_key(config), "null"))
    if not marked or marked["system"] != state.get("initialize"):
        return
    span = last_shared(wal_saver.history_of(config, conninfo), marked["timeline"])
    if span and span.end is not None and f"losses/covered/{span.timeline}-{span.end}" not in state:
        timeline = marked["timeline"]
        cause = wal_saver.cause_of(wal_saver.read_sync_keys(keys, timeline), timeline, f"{node} has lost its data")
        wal_saver.report(keys, wal_saver.report_of(node, span.timeline, span.end, None, cause))


def last_shared(primary: Sequence[Span], timeline: int) -> Span | None:
    """The span of the primary's history at whose end it left the former primary of that timeline."""
    return next((span for span in reversed(primary[:-1]) if span.timeline <= timeline), None)


def _await_timeline(config: etcd.Document) -> int:
    """Wait until the server is primary, and return its timeline. Patroni's next callback ends the wait.

    Patroni calls back while the promotion is under way, and the files do not show how far that has come.
    """
    while not (answer := promotion_record.ask_server(config, _TIMELINE)).stdout.strip():
        if answer.returncode:
            wal_saver.log(f"cannot ask the new primary for its timeline: {answer.stderr.strip()}")
        time.sleep(_POLL_SECONDS if answer.returncode else _PROMOTION_POLL_SECONDS)
    return int(answer.stdout, 16)


def _timeline(folder: Path) -> int:
    try:
        return max((each.timeline for each in diverged_wal.written_segments(folder)), default=0)
    except FileNotFoundError:  # the server has just recycled a segment
        return 0


def _key(config: etcd.Document) -> str:
    return f"losses/primary/{config['name']}"


def main() -> None:
    """Run as Patroni's callback: mark a primary, or unmark a standby once it follows a later timeline.

    Patroni passes the event, the role and the cluster's name.
    """
    if sys.argv[2] == "primary":
        mark(start.patroni_config(), is_promoted=sys.argv[1] == "on_role_change")
    else:
        unmark_once_following(start.patroni_config())


if __name__ == "__main__":
    main()
