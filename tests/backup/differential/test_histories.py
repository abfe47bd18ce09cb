"""Both programs upload and delete the same in random histories, and go on alike in the store of each release.

HAOP_SEED=7,8 runs other histories.
"""

import os
import shutil
import signal
import subprocess

import pytest

from haop.backup.store.rules import losses
from haop.system.waiting import wait_until
from tests.backup.differential import scripts
from tests.backup.differential.histories import History
from tests.backup.differential.sides import DATE, Pair
from tests.backup.store import BUCKET
from tests.releases.versions import FIRST, LAST, RELEASES

SEEDS = [int(seed) for seed in os.environ.get("HAOP_SEED", "1,2,3,4").split(",")]


def finish(pair: Pair):
    pair.compare_contents()
    kinds = [kind for kind, _ in pair.writes]
    print({kind: kinds.count(kind) for kind in {*kinds}}, "requests:", [*pair.requests.values()])
    assert pair.requests[pair.python] <= pair.requests[pair.shell]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", SEEDS)
def test_random_history(pair, seed):
    history = History(pair, seed)
    pair.start()
    history.run(20)
    finish(pair)


def test_each_kind_of_deletion(pair):
    history = History(pair, 0)
    pair.start()
    for events in (
        (history.edit_small_file,),
        (history.complete_segment, history.fail_over, history.lose_wal, history.back_up),
        (history.complete_segment, history.complete_segment),
        (history.complete_segment, history.back_up),
        (history.complete_segment, history.expire, history.expire, history.expire),
        (history.commit, history.wait_a_day, history.wait_a_day),
        (history.upgrade,),
        (history.expire, history.wait_a_day, history.wait_a_day),
    ):
        for event in events:
            event()
        history.round()
    assert {path.split("/")[0] for kind, path in pair.writes if kind == "delete"} >= {
        *("wal", "backups", "journal", "abandoned")
    }
    assert not [path for path in pair.objects() if path.startswith(("wal/", "backups/"))]
    finish(pair)


def begin_with_release(pair: Pair, commit: str):
    """Let a release's service fill the shell's store, and give the Python a copy of the store and the repository."""
    shell, python = pair.sides
    shell.put("../release.sh", scripts.replaced(scripts.offsite_script(commit), "\nset -eu\n", f"\nset -eu\n{DATE}"))
    environment = {**shell.environment, "EPOCHSECONDS": str(pair.clock.seconds + 100)}
    argv, reports = (
        ("sh", shell.folder / "release.sh"),
        [shell.home / f"offsite.{name}" for name in ("copied", "backups")],
    )
    with subprocess.Popen(argv, env=environment, start_new_session=True) as service:
        try:
            wait_until(
                lambda: all(path.exists() and path.read_text().strip() for path in reports),
                deadline=300,
                waiting_for="the release's first copy",
            )
        finally:
            os.killpg(service.pid, signal.SIGKILL)
    pair.clock.seconds += 100
    shell.settle()
    for path in shell.home.glob("offsite.*"):
        shutil.copy2(path, python.home)
    if (stored := python.home / "offsite.stored").exists():
        stored.write_text(losses.heading(python.rclone.store, "") + stored.read_text().partition(" ")[2])
    for entry in pair.store.bucket.objects.filter(Prefix=f"{shell.prefix}/"):
        key = entry.key.replace(shell.prefix, python.prefix, 1)
        pair.store.bucket.Object(key).copy_from(CopySource={"Bucket": BUCKET, "Key": entry.key})


@pytest.mark.parametrize("commit", [commit for commit in RELEASES if commit != FIRST], ids=RELEASES.get)
def test_store_of_a_release_is_read_and_goes_on(pair, commit):
    history = History(pair, 0)
    history.back_up("p")  # The first releases know only plain backups.
    history.complete_segment()
    for side in pair.sides:
        for path in side.home.glob("wal/*.[gz][zs]*") if RELEASES[commit] == "0.1.0" else ():
            path.unlink()
            side.put(f"wal/{path.stem}", b"not compressed")
    begin_with_release(pair, commit)
    before = pair.objects()
    pair.compare_contents()

    pair.start()
    history.round()
    # The release was killed. An archive without its .info may be incomplete, so its own shell would upload that again.
    written = [
        path for _, path in pair.writes if not path.startswith("backups/") or f"{path.split('.')[0]}.info" in before
    ]
    assert [path for path in written if path.partition("~")[0] in before and "partial" not in path] == []
    if commit == LAST:
        assert [path for path in written if not path.startswith("journal/")] == []

    for events in ((history.complete_segment, history.back_up), (history.expire, history.expire, history.wait_a_day)):
        for event in events:
            event()
        history.round()
    pair.clock.seconds += 86400
    history.round()
    assert "delete" in dict(pair.writes)
    finish(pair)
