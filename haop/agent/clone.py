"""Patroni's first method to create a replica: keeps the WAL that only this node has, then clones as Patroni would.

Patroni deletes the old data before it runs any other program, and also after every method has failed. So this one
waits for what it needs, and does not refuse. If pg_basebackup fails, Patroni's own method tries again.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path
from urllib.parse import urlsplit

from haop.agent import diverged_wal, etcd, last_primary, start, wal_saver

_RETRY_SECONDS = 5.0


def account_for_old_data(config: etcd.Document, conninfo: str) -> None:
    """Keep the WAL that only this node has, or report that it is gone."""
    keys, node = etcd.Keys.of_patroni(config), config["name"]
    is_readable = True
    while True:
        try:
            has_wal = is_readable and diverged_wal.written_segments(Path(config["postgresql"]["data_dir"], "pg_wal"))
            (save_wal if has_wal else last_primary.report_missing_data)(config, conninfo)
            break
        except subprocess.CalledProcessError:
            wal_saver.log("the clone waits for a primary")
            time.sleep(_RETRY_SECONDS)
            conninfo = _to_leader(keys, conninfo)
        except OSError as error:  # a bad disk is a usual reason for a clone
            if not is_readable:
                raise
            wal_saver.log(f"the WAL of {node} cannot be kept: {error}")
            is_readable = False
    last_primary.unmark(config)


def _to_leader(keys: etcd.Keys, conninfo: str) -> str:
    """Return the connection string with the address of the present leader: there may have been a failover."""
    state = wal_saver.read(keys, "leader", "members/")
    address = urlsplit(json.loads(state.get(f"members/{state.get('leader')}", "{}")).get("conn_url", ""))
    others = re.sub(r"\b(host|port)=\S+", "", conninfo).strip()
    return f"{others} host={address.hostname} port={address.port}" if address.hostname else conninfo


def save_wal(config: etcd.Document, conninfo: str) -> None:
    """Save the WAL that only this node has; if that fails, report its commits.

    Hard links need no space, and the data directory is deleted next.
    """
    if not (wal := wal_saver.find(config, conninfo)):
        return
    try:
        wal_saver.save(config, wal, os.link)
    except OSError:  # the disk may be too full even for a folder
        shutil.rmtree(Path(config["postgresql"]["data_dir"], "base"), ignore_errors=True)
        try:
            wal_saver.save(config, wal, os.link)
        except OSError as error:
            wal_saver.log(f"the WAL of {config['name']} cannot be kept: {error}")
            if commits := wal_saver.discarded_commits(config, wal, kept=None):
                wal_saver.report(etcd.Keys.of_patroni(config), commits)


def remove(data: Path) -> None:
    """Delete a data directory, with its WAL and its tablespaces if they are elsewhere."""
    for link in (data / "pg_wal", *data.glob("pg_tblspc/*")):
        if link.is_symlink():
            shutil.rmtree(link.resolve(), ignore_errors=True)
    if data.exists():
        shutil.rmtree(data)


def command(settings: etcd.Document, conninfo: str) -> list[str]:
    """pg_basebackup with the options of patroni.yml: each is a word, or a word with its value."""
    options = [
        f"--{option}" if isinstance(option, str) else "--{}={}".format(*next(iter(option.items())))
        for option in settings["basebackup"]
    ]
    program = str(Path(settings["bin_dir"], "pg_basebackup"))
    return [program, f"--pgdata={settings['data_dir']}", "--wal-method=stream", f"--dbname={conninfo}", *options]


def main() -> None:
    """Replace this process by pg_basebackup."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--connstring", required=True)
    conninfo, config = parser.parse_known_args()[0].connstring, start.patroni_config()
    account_for_old_data(config, conninfo)
    remove(Path(config["postgresql"]["data_dir"]))
    arguments = command(config["postgresql"], conninfo)
    os.execv(arguments[0], arguments)  # noqa: S606 - a fixed program


if __name__ == "__main__":
    main()
