"""Backups through `haop upgrade` from 15 and back, in the repository and in the offsite store."""

import json
import shlex
import shutil
from contextlib import contextmanager

from haop.backup.choice import Target
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import load_folder
from haop.system.waiting import wait_until
from tests import support
from tests.backup.offsite import store, sync_offsite  # noqa: F401 - a fixture
from tests.backup.store import BUCKET, KEY, KEY_ID
from tests.backup.support import (
    archived,
    await_archived,
    cleaned_up,
    repository,
    restored_rows,
    rows,
    take_backup,
    time_between_commits,
    write,
)
from tests.upgrade.support import programs, to

NEW = 17  # the local 18 has no TLS
_MORE = "times = []\naccept_same_disk = true"


def upgrade(runtime):
    return ("upgrade", *to(runtime, NEW), "--by-dump", "--yes")


@contextmanager
def shop(runtime, haop):
    """A cluster of PostgreSQL 15 with a backup, and a function that runs a command and returns the cluster after it."""
    with archived(runtime, postgres=15, more=_MORE) as first:
        root = first.project.root

        def run(*arguments):
            done = haop("-C", str(root), *arguments)
            assert done.code == 0, done.out + done.err
            return Cluster.of(load_folder(root))

        write(first, 1, 10)
        take_backup(first)
        try:
            yield first, run
        except BaseException:
            support.print_logs(Cluster.of(load_folder(root)))
            raise
        finally:
            support.destroy(Cluster.of(load_folder(root)))


def listed(haop, cluster, *options):
    return json.loads(haop("-C", str(cluster.project.root), "backup", "list", "--json", *options).out)


def backup_findings(cluster):
    codes = {finding.code for finding in status.observe(cluster).findings}
    return {code for code in codes if code.startswith(("backup-", "offsite-"))} - {"backup-disk"}


def rows_of_copy(haop, cluster, command):
    """Run a `haop copy` that haop has printed."""
    _, *arguments = shlex.split(command)
    more = ("--first-port", str(support.free_ports(3)), "--name", f"{cluster.project.spec.name}-copy")
    done = haop("-C", str(cluster.project.root), *arguments, *more)
    assert done.code == 0, done.out + done.err
    with cleaned_up((cluster.project.root / arguments[1]).resolve()) as copy:
        return copy.project.spec.postgres, rows(copy)


def test_both_histories_stay_restorable(runtime, haop, store):  # noqa: F811
    with shop(runtime, haop) as (first, run):
        sync_offsite(old := with_store(first, run, store))
        where = ("-C", str(old.project.root))
        write(old, 11, 20)
        moment = time_between_commits()
        write(old, 21, 30)
        new = run(*upgrade(runtime))
        write(new, 31, 40)
        sync_all(new)
        assert restored_rows(new, Target()) == {*range(1, 41)}
        found = listed(haop, new)
        (before,) = found["former"]
        assert (found["postgres"], len(found["backups"]), before["postgres"], len(before["ranges"])) == (
            NEW,
            1,
            15,
            1,
        )

        refused = haop(*where, "restore", "cluster", "--to-time", moment.isoformat(), "--yes")
        assert refused.code == 2
        assert "PostgreSQL 15" in refused.err
        command = " ".join(refused.err[refused.err.index("haop copy") :].split())
        assert rows_of_copy(haop, new, command) == (15, {*range(1, 21)})
        verified = haop(*where, "backup", "verify")
        assert (verified.code, f"were not read: {before['line']}" in verified.err) == (0, True), verified
        refused = haop(*where, "copy", "../wrong", "--line", before["line"], "--first-port", str(support.free_ports(3)))
        assert (refused.code, "add --postgres 15" in " ".join(refused.err.split())) == (2, True)

        old = run("upgrade", "--back", "--yes")
        write(old, 41, 50)
        sync_all(old)
        assert restored_rows(old, Target()) == {*range(1, 31), *range(41, 51)}
        assert listed(haop, old)["backups"] == before["backups"]

        for version in store.bucket.object_versions.all():  # as a lifecycle rule does; else deleted files are listed
            if not version.is_latest:
                version.delete()
        lose_machine(old, run)
        old = run("restore", "cluster", "--yes")
        assert rows(old) == {*range(1, 31), *range(41, 51)}
        sync_all(old)
        command = haop(*where, "backup", "list", "--offsite").out.partition("to restore it: ")[2].splitlines()[0]
        command += f" --pg-bindir {bindir}" if (bindir := programs(runtime, NEW).bindir) else ""
        assert rows_of_copy(haop, old, command) == (NEW, {*range(1, 41)})


def with_store(cluster, run, store):  # noqa: F811
    config, env = cluster.project.root / "haop.toml", cluster.project.root / ".env"
    prefix = cluster.project.root.parent.name
    table = f'[offsite]\nstore = "s3://{BUCKET}/{prefix}"\nendpoint = "{store.url}"\ndrill_every = "0s"\n'
    config.write_text(f"{config.read_text()}\n{table}")
    env.write_text(f"{env.read_text()}OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=to open it\n")
    return run("up", "--yes")


def sync_all(cluster):
    await_archived(cluster)
    sync_offsite(cluster)
    wait_until(
        lambda: all((each / "offsite.finished").exists() for each in repository(cluster).glob("former/*")),
        deadline=120,
        pause=0.1,
        waiting_for="the former histories to be copied",
    )
    assert backup_findings(cluster) == set()


def lose_machine(cluster, run):
    run("down", "--volumes", "--yes")
    shutil.rmtree(repository(cluster))
    repository(cluster).mkdir()
