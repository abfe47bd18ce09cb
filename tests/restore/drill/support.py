"""Runs the drill without the minute between two uploads, and changes the store behind haop's back."""

import json
import subprocess
import time
from contextlib import contextmanager
from datetime import datetime

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.system.waiting import wait_until
from tests.backup.store import BUCKET, KEY, KEY_ID
from tests.journeys.offsite_service import END_PAUSES
from tests.steps.protect.stack import HAOP

TWO_BLOCKS = 32 + 2 * (65536 + 16)  # of the cipher: an object that is cut there can still be decrypted


@contextmanager
def started(folder, *options):
    """Start the drill in a process of its own."""
    argv = (*HAOP, "drill", "restore", "--offsite", "--json", *options)
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(argv, cwd=folder, text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def commits(sql):
    """The number of commits that drills have made; `sql` runs a query in haop_maintenance."""
    has_table = sql("SELECT count(*) FROM pg_tables WHERE tablename = 'offsite_drill'")
    return int(sql("SELECT count(*) FROM public.offsite_drill")) if int(has_table) else 0


@contextmanager
def committed(folder, sql, *options):
    """Start the drill, and yield its process once that has made its commit, or has ended."""
    before = commits(sql)
    with started(folder, *options) as process:
        wait_until(
            lambda: process.poll() is not None or commits(sql) > before,
            deadline=120,
            pause=0.3,
            waiting_for="the commit",
        )
        time.sleep(0.5)  # for its second write to reach the repository
        yield process


def report_of(process, code):
    out, errors = process.communicate(timeout=400)
    assert process.returncode == code, out + errors
    return json.loads(out)


def drill(folder, sql, upload, *options, code=0):
    """Run the drill, and return its report. `upload` restarts the offsite service, which begins with an upload."""
    with committed(folder, sql, *options) as process:
        if process.poll() is None:
            upload()
        return report_of(process, code)


def sandboxes(stack):
    return stack.docker("ps", "--all", "--format", "{{.Names}}", "--filter", f"name=^{stack.name}.*-drill-").split()


def await_scheduled(stack, count):
    """Return a stack's reports once it has so many. Until a drill restores, the offsite service does not pause."""
    wake = ("exec", f"{stack.project.name}-offsite-1", "sh", "-c", END_PAUSES)

    def reports():
        running = sandboxes(stack)
        # A command would take the CPU from the drill, which has the lowest priority.
        if not running and len(found := stack.haop("drill", "history", "--json")["offsite"]) >= count:
            return found
        if len(running) < 2:  # the first sandbox only waits for the store
            stack.docker(*wake, code=None)
        return None

    return wait_until(reports, deadline=400, pause=5, waiting_for="the scheduled drill")


@contextmanager
def without(store, keys):
    """Remove objects with all their versions, as a lifecycle rule does, and bring them back afterwards."""
    saved = {key: store.bucket.Object(key).get()["Body"].read() for key in keys}
    assert saved
    for key in saved:
        store.bucket.object_versions.filter(Prefix=key).delete()
    try:
        yield
    finally:
        for key, content in saved.items():
            store.bucket.put_object(Key=key, Body=content)


def largest(store, prefix, *, but=None):
    """The key of the largest object below a prefix."""
    found = (each for each in store.bucket.objects.filter(Prefix=prefix) if not (but and but in each.key))
    return max(found, key=lambda each: each.size).key


def assert_proved(haop, name, report):
    """Assert that status, doctor, list and the metrics have a report's date. `haop` returns a command's output."""
    at = datetime.fromisoformat(report["at"])
    status, doctor, listing = (json.loads(haop(each, "--json")) for each in ("status", "doctor", "list"))
    listed = next(each for each in listing["projects"] if each["name"] == name)
    found = [each["offsite"] for each in (status, doctor, listed)]
    found.append(doctor["protection"].get("offsite_store") or doctor["protection"]["lost_machine"])
    expected = ("proved", at.isoformat(timespec="seconds"))
    assert [(each["answer"], each["proved_at"]) for each in found] == [expected] * 4, found
    (line,) = (each for each in haop("metrics").splitlines() if each.startswith("haop_offsite_proved_timestamp"))
    assert abs(float(line.split()[-1]) - at.timestamp()) < 1


def with_store(cluster, store, haop, more=""):
    config, env = cluster.project.root / "haop.toml", cluster.project.root / ".env"
    table = f'[offsite]\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"\n{more}'
    table += "" if "drill_every" in more else '\ndrill_every = "0s"'
    config.write_text(f"{config.read_text()}\n{table}\n")
    env.write_text(f"{env.read_text()}OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=to open it\n")
    assert haop("-C", str(cluster.project.root), "up", "--yes").code == 3  # the backups share the disk
    return Cluster.of(load(cluster.project.root))
