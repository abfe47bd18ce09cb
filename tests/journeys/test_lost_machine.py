"""Miniflux loses its only machine, and returns on another one with the recovery file. No user is root."""

import re
import shlex
import time
from contextlib import contextmanager
from functools import partial

import pytest

from haop.system.waiting import wait_until
from tests.applications.clients import Miniflux
from tests.applications.installation import HERE
from tests.conftest import require_hosts
from tests.core.hosts import lab
from tests.journeys import stores
from tests.journeys.account import BOOT, Account
from tests.journeys.images import images, offsite_images
from tests.journeys.offsite_service import END_PAUSES
from tests.journeys.site import COMPOSE_FILE, sql
from tests.monitoring.receiver import Receiver
from tests.polling import poll

pytestmark = pytest.mark.timeout(2400)

LOSS_SECONDS = 90
CLUSTER = "news-ha"
CONFIG, ENV, RECOVERY_FILE = f"{CLUSTER}/haop.toml", f"{CLUSTER}/.env", f"{CLUSTER}-recovery.env"
FIRST_PASSWORD, SECOND_PASSWORD, MONITOR_PASSWORD = "of-the-database", "the-second-one", "the-second-one-of-the-monitor"


def test_recovery_file_brings_the_application_back(folder):
    """The stack is protected, and its store is SFTP. `test_whole_application.py` also has an adopted stack, and S3."""
    with (
        two_users() as (old, new),
        stores.sftp(folder, old.host.gateway) as store,
        Receiver(old.host.gateway).running() as receiver,
    ):
        kept = install(old)
        kept[RECOVERY_FILE] = set_up(old, store, receiver)
        change_passwords_and_a_setting(old)
        kept[".env"] = old.file(".env").read_text()
        ages = write_until_the_power_fails(old)

        beats = receiver.beats
        restore = shlex.split(re.search(r"(?m)^# +haop (restore .*)", kept[RECOVERY_FILE])[1])
        restore += ["--backup", str(new.home / "archive"), "--yes"]
        refuse_a_wrong_password(new, kept, restore, store)
        before = store.objects()
        new.write_files(kept)
        done = new.transcript(*restore)
        assert "docker compose up" in done.stdout + done.stderr
        assert_application_is_back(new, ages)

        rehearsed = expire_backups(new, store)
        assert before.items() <= store.objects().items()
        assert rehearsed <= store.objects().keys()
        assert receiver.beats == beats
        new.haop("restore", "machine", "--production", "--yes")
        wait_until(lambda: receiver.beats > beats, deadline=150, pause=1, waiting_for="the new machine's heartbeat")
        wait_until(lambda: rehearsed - store.objects().keys(), deadline=150, pause=2, waiting_for="the store's prune")
        new.await_finding(None)

        return_the_old_machine(old, new)


@contextmanager
def two_users():
    """Yield a user on each of two hosts. Their names, numbers and folders differ."""
    require_hosts()
    with lab.hosts(2, [*images(), *offsite_images()], BOOT) as hosts:
        shells = Account(hosts[0], "anna", 1000, "news"), Account(hosts[1], "ben", 1001, "stacks/reader")
        for shell in shells:
            shell.create()
            shell.install()
        yield shells


def install(shell):
    """Start the plain stack, and return its files."""
    text = (HERE / "miniflux" / "stack" / COMPOSE_FILE).read_text()
    text = text.replace("127.0.0.1::8080", "8080:8080").replace(FIRST_PASSWORD, "${DB_PASSWORD}")
    text = text.replace("    image:", "    restart: unless-stopped\n    image:")
    shell.write_files(files := {COMPOSE_FILE: text, ".env": f"DB_PASSWORD={FIRST_PASSWORD}\n"})
    start_application(shell)
    return files


def start_application(shell):
    shell.run("docker", "compose", "up", "--detach")
    client = Miniflux()
    client.host, client.port = shell.host.address, Miniflux.container_port
    wait_until(client.answers, deadline=120, pause=0.2, waiting_for=f"Miniflux to answer on {shell.host.name}")
    client.log_in()
    return client


def set_up(shell, store, receiver):
    """Turn on the offsite copy and the heartbeat, and return the text of the recovery file."""
    variables = (f"{name}={value}" for name, value in store.variables.items())
    options = ("--yes", "--backup", str(shell.home / "backups"), "--offsite", store.url)
    done = shell.attempt(*variables, shell.python, "-m", "haop", "protect", "db", *options)
    print(said := done.stderr + done.stdout)
    assert done.returncode == 0
    assert RECOVERY_FILE in said
    file = shell.file(f"{CLUSTER}/.haop/{RECOVERY_FILE}")
    assert file.stat().st_mode & 0o777 == 0o600
    text = file.read_text()
    shell.edit(ENV, r"\Z", f"HEARTBEAT_URL={receiver.url.replace('json:', 'http:')}\n")
    shell.haop("up", "--yes")
    wait_until(lambda: receiver.beats, deadline=150, pause=1, waiting_for="the first heartbeat")
    return text


def change_passwords_and_a_setting(shell):
    sql(shell, f"ALTER ROLE miniflux PASSWORD '{SECOND_PASSWORD}'")
    shell.edit(".env", FIRST_PASSWORD, SECOND_PASSWORD)
    first = newest_backup(shell)
    sql(shell, "ALTER SYSTEM SET max_connections = 170")
    start_application(shell)  # the new password recreates the containers
    shell.edit(ENV, r"^MONITOR_PASSWORD=.*", f"MONITOR_PASSWORD={MONITOR_PASSWORD}")
    shell.haop("up", "--yes")
    assert sql(shell, "SHOW max_connections") == "170"
    # The service takes a backup by itself, because no WAL has the setting.
    wait_until(lambda: copied_backup(shell) > first, deadline=300, pause=1, waiting_for="the setting's backup")


def newest_backup(shell):
    return max(path.stem for path in shell.file(shell.home).glob("*/backups/*.info"))


def copied_backup(shell):
    """Return the ID of the newest backup that this host has copied to the store."""
    return "".join(path.read_text().strip() for path in shell.file(shell.home).glob("*/offsite.backups"))


def write_until_the_power_fails(shell):
    """Return the age of each acknowledged write at the power cut, in seconds."""
    shell.run("docker", "compose", "restart", "app")  # its pool has connections from before the database's restart
    client, times, end = start_application(shell), {}, time.monotonic() + LOSS_SECONDS + 10
    while time.monotonic() < end:
        client.write(text := f"Before the power cut {len(times)}")
        times[text] = time.monotonic()
        time.sleep(0.5)
    cut = time.monotonic()
    shell.host.power_off()
    return {text: cut - at for text, at in times.items()}


def refuse_a_wrong_password(shell, kept, restore, store):
    def everything():
        files = {path for path in shell.file(shell.home).rglob("*") if "__pycache__" not in path.parts}
        return files, store.objects(), shell.run("docker", "ps", "--all"), shell.run("docker", "volume", "ls")

    shell.write_files(kept)
    shell.edit(RECOVERY_FILE, r"^OFFSITE_PASSWORD=.*", "OFFSITE_PASSWORD=not-the-password")
    before = everything()
    assert re.search(r"error: .*OFFSITE_PASSWORD", shell.transcript(*restore, code=2).stderr)
    assert everything() == before


def assert_application_is_back(shell, ages):
    client = start_application(shell)
    client.write("On the new machine")
    lost = [ages[text] for text in ages.keys() - client.read()]
    print(f"lost {len(lost)} of {len(ages)} writes: those of the last {max(lost, default=0):.0f} s")
    assert max(lost, default=0) <= LOSS_SECONDS
    psql = ("docker", "compose", "exec", "-T", "db", "psql", "-c", "SELECT")
    refused = shell.attempt(*psql, f"postgres://miniflux:{FIRST_PASSWORD}@db/miniflux")
    assert "password authentication failed" in refused.stderr
    assert f"MONITOR_PASSWORD={MONITOR_PASSWORD}" in shell.file(ENV).read_text()
    assert sql(shell, "SHOW max_connections") == "170"


def expire_backups(shell, store):
    """Prune backups that the store has, and return the names of its objects from before that."""
    shell.edit(CONFIG, r"^keep_weekly = .*", 'keep = "1s"')
    shell.edit(CONFIG, r"^keep_monthly = .*", "minimum = 1")
    shell.haop("up", "--yes")
    shell.haop("backup", "--full")  # the restored one stays if it has passed a restore test
    copy_a_backup(shell)
    names = store.objects().keys() & store.objects().keys()  # without the temporary name of an upload
    assert "removed" in shell.haop("backup", "prune", "--yes"), shell.haop("backup", "list")
    copy_a_backup(shell)
    return names


def return_the_old_machine(old, new):
    old.host.start()
    start_application(old).write("A stray write")
    for shell in (old, new):
        poll(partial(has_second_writer, shell), deadline=300, waiting_for=f"the finding on {shell.host.name}")


def has_second_writer(shell):
    shell.attempt("docker", "exec", f"{CLUSTER}-offsite-1", "sh", "-c", END_PAUSES)
    return "offsite-second-writer" in {each["code"] for each in shell.status().get("findings", ())}


def copy_a_backup(shell):
    """Take a backup, and wait until the store has it. After a restart the service copies and prunes at once."""
    shell.haop("backup", "--full")
    newest = newest_backup(shell)
    shell.run("docker", "restart", f"{CLUSTER}-offsite-1")
    wait_until(lambda: copied_backup(shell) >= newest, deadline=240, pause=1, waiting_for="the copy")
