"""Gitea gets a second machine from an empty folder, and outlives the first with its uploads. No user is root."""

import json
import re
import time
from contextlib import suppress
from pathlib import Path

import pytest

from haop.system.waiting import wait_until
from tests.applications.clients import FAILURES
from tests.applications.writers import writing
from tests.conftest import require_hosts
from tests.journeys.forge import (
    CLUSTER,
    COMPOSE_FILE,
    CONFIG,
    GITEA_UID,
    UPLOADS,
    change_password,
    deploy,
    has_file,
    on_follower,
    rows_on_follower,
    sql,
    two_hosts,
)
from tests.journeys.images import IMAGE
from tests.journeys.site import ALERT_SECONDS, build_notifier
from tests.monitoring.receiver import Receiver

pytestmark = [pytest.mark.alone, pytest.mark.timeout(2400)]

COPY_SECONDS = 120  # an older upload outlives a power cut
HAND_OVER = [
    f"{CLUSTER}: this machine has handed the writes over, and is the follower",
    f"{CLUSTER}: this machine has taken the writes over",
]


@pytest.fixture
def forge():
    require_hosts()
    with two_hosts([build_notifier()]) as made:
        yield made


@pytest.fixture
def receiver(forge):
    with Receiver(forge.first.host.gateway).running() as made:
        yield made


def test_application_outlives_its_first_machine(forge, receiver):
    first, second = forge.shells
    adopt(first, receiver)
    follow(forge)
    fail_over_and_reboot(forge)

    raise_max_connections(first, 200)
    await_silence(receiver)
    deploy(forge, first, 2)
    change_password(first, "the-second-one")  # only the copy of the hand-over is sure to bring it
    hand_over(forge, receiver, first, second)
    deploy(forge, second, 3)
    hand_over(forge, receiver, second, first)

    change_and_upload_for_minutes(forge, receiver)
    own_file = first.file(COMPOSE_FILE).read_bytes()
    lost = lose_the_first_machine(forge, receiver)
    return_the_first_machine(forge, receiver, lost)
    assert_files_turn_around(forge, lost)
    assert [shell.file(COMPOSE_FILE).read_bytes() for shell in forge.shells] == [own_file, own_file]


def uploading(client, occasion):
    """Slowly, because each upload is opened several times. `Forge.uploads` gets those that are acknowledged."""
    return writing(client, occasion, set(), pause=1)


def adopt(shell, receiver):
    shell.file("/srv/backups").mkdir()
    shell.own("/srv/backups")
    shell.haop("adopt", "db", "--yes", "--backup", "/srv/backups")
    shell.edit(CONFIG, 'durability = "async"', 'durability = "sync"')
    shell.edit(CONFIG, r"^# \[notify]", "[notify]")
    shell.edit(f"{CLUSTER}/.env", r"\Z", f"NOTIFY_URLS={receiver.url}\n")
    shell.haop("up", "--yes")


def follow(forge):
    first, second = forge.shells
    assert_a_manual_copy_names_the_command(first, second)
    second.run("docker", "rmi", IMAGE)
    assert second.run("ls", "--almost-all") == ""
    with uploading(forge.client(first), "set-up"):
        second.haop("follow", first.url, "--yes")
    assert_owners(second)
    assert json.loads(second.haop("drill", "follower", "--json"))["rows"] > len(forge.uploads)


def assert_a_manual_copy_names_the_command(first, second):
    second.put(first.file(), "/srv/copy", without=["postgres", "gitea"])
    status = json.loads(second.try_haop("-C", "/srv/copy", "status", "--json").stdout)
    advice = [each["hint"] for each in status["findings"] if each["hint"]]
    assert ["on a second machine: haop follow" in each for each in advice] == [True]


def assert_owners(shell):
    assert shell.file(COMPOSE_FILE).stat().st_uid == shell.uid
    assert {path.stat().st_uid for path in shell.file(UPLOADS).rglob("*")} == {GITEA_UID}


def fail_over_and_reboot(forge):
    first, second = forge.shells
    with uploading(forge.client(first), "failover"):
        first.run("docker", "kill", f"{CLUSTER}-db1-1")
    first.await_finding(None, 180)
    with uploading(forge.client(first), "reboot of h2"):
        second.host.power_off()
        second.host.start()
    second.await_finding(None)
    first.host.power_off()
    first.host.start()
    forge.await_application(first)
    first.await_finding(None, 180)
    second.await_finding(None)


def raise_max_connections(shell, number):
    """A standby with a lower value stops its replay, and the follower gets no `haop up`."""
    shell.edit(CONFIG, "^max_connections = .*", f"max_connections = {number}")
    shell.haop("up", "--yes")


def max_connections(shell):
    return int(sql(shell, "SHOW max_connections"))


def await_silence(receiver):
    """Messages of earlier steps may still be on their way."""
    while receiver.messages:
        receiver.messages.clear()
        time.sleep(15)


def titles(receiver):
    """Without the follower's reminder of the changed setting, and its end."""
    return sorted(title for title in receiver.titles() if not title.endswith("postgres.parameters.max_connections"))


def hand_over(forge, receiver, old, new):
    connections, earlier = max_connections(old), titles(receiver)
    with uploading(forge, f"hand-over to {new.host.name}"):
        new.haop("promote", "--yes")
    client = forge.client(new)
    client.write(f"After the hand-over to {new.host.name}")
    assert (set(forge.uploads) | client.listed()) - client.read() == set()
    assert old.run("docker", "compose", "ps", "--quiet", "app") == ""
    assert max_connections(new) == connections
    assert_owners(new)
    old.await_finding(None)
    wait_until(lambda: len(titles(receiver)) >= len(earlier) + 2, deadline=120, waiting_for="two messages")
    assert titles(receiver) == sorted(earlier + HAND_OVER)


def change_and_upload_for_minutes(forge, receiver):
    """No command runs on the follower, so only its periodic copy brings the files and the password."""
    change_password(forge.first, "the-third-one")
    with uploading(forge.await_application(forge.first), "last minutes"):
        until = time.monotonic() + COPY_SECONDS + 10
        time.sleep(ALERT_SECONDS)
        assert titles(receiver) == sorted(HAND_OVER * 2), "no late alert, and none for docker compose up"
        raise_max_connections(forge.first, 300)
        time.sleep(max(until - time.monotonic(), 10))


def lose_the_first_machine(forge, receiver):
    """Returns the acknowledged uploads that the second one's database lacks."""
    first, second = forge.shells
    connections = max_connections(first)
    second.run("docker", "pause", f"{CLUSTER}-guard-1")  # so that the last image does not arrive
    deploy(forge, first, 4, migrates=False)
    second.await_finding("follower-images-stale")
    receiver.messages.clear()
    with uploading(forge.client(first), "last seconds"):
        first.host.run("ip", "route", "add", "blackhole", second.host.address)  # so that something is lost
    first.host.power_off()
    lost_at = time.time()
    second.run("docker", "unpause", f"{CLUSTER}-guard-1")
    (message, *_) = wait_until(
        lambda: [each for each in receiver.messages if "promote --accept-loss" in each["message"]],
        deadline=180,
        waiting_for="the message",
    )
    print(f"after {message['received'] - lost_at:.0f} s: {message}")
    assert message["received"] - lost_at < ALERT_SECONDS

    said = second.haop("promote", "--accept-loss", "--start-application", answer="y", code=3)
    assert "may not fit the data: app" in " ".join(said.split())
    second.await_finding("application-stale")
    deploy(forge, second, 4, migrates=False)
    assert "application-stale" not in {each["code"] for each in second.status()["findings"]}
    survivor = forge.await_application(second)
    ages, opened = {upload: lost_at - at for upload, at in forge.uploads.items()}, survivor.read()
    print(f"the oldest upload that does not open was {max(ages[each] for each in ages.keys() - opened):.0f} s old")
    promised = {upload for upload, age in ages.items() if age > COPY_SECONDS}
    assert [upload for upload in promised if "last minutes" in upload]
    assert promised - opened == set()
    assert max_connections(second) == connections
    assert_only_the_last_password_works(second)
    survivor.write("After the promotion")
    second.haop("backup")
    return set(forge.uploads) - survivor.listed()


def assert_only_the_last_password_works(shell):
    psql = ("docker", "run", "--rm", "--network=gitea_default", "--entrypoint=psql", IMAGE, "--command=SELECT")
    passwords = ("of-the-database", "the-second-one", "the-third-one")
    codes = [shell.attempt(*psql, f"postgresql://gitea:{each}@db").returncode for each in passwords]
    assert codes == [2, 2, 0]


def return_the_first_machine(forge, receiver, lost):
    first, second = forge.shells
    first.host.start()
    first.attempt("docker", "compose", "start")
    before, until = set(forge.uploads), time.monotonic() + 30
    while time.monotonic() < until:
        with suppress(*FAILURES):
            forge.client(first).write(f"On the returned machine {time.monotonic()}")
        time.sleep(0.1)
    assert set(forge.uploads) == before
    first.await_finding("superseded")
    wait_until(lambda: "was promoted" in str(receiver.messages), deadline=120, waiting_for="its message")
    reported = first.transcript("follow", "--yes").stderr
    kept = first.run("realpath", str(first.folder / CLUSTER / re.search(r"their WAL is in (\S+)", reported)[1]))
    print(f"{len(lost)} acknowledged writes are lost")
    commits, inserts = counted(first, kept)
    assert (inserts, int(re.search(r"has (\d+) commits", reported)[1])) == (len(lost), commits)
    assert lost
    assert f": {commits} commits" in second.await_finding("commits-lost")["message"]
    assert rows_on_follower(first) == forge.client(second).listed()


def assert_files_turn_around(forge, lost):
    """The returned machine gets the new upload, and keeps and names those that only it has."""
    first, second = forge.shells
    only_there = set(forge.uploads) - forge.client(second).read()
    assert lost <= only_there
    wait_until(lambda: has_file(first, "After the promotion"), deadline=COPY_SECONDS, pause=1, waiting_for="the copy")
    wait_until(
        lambda: UPLOADS in str(first.status()["follow"]["files"]["edited"]),
        deadline=60,
        pause=1,
        waiting_for="status to name the uploads",
    )
    assert [upload for upload in only_there if not has_file(first, upload)] == []


def counted(shell, kept):
    """By PostgreSQL's own tool: the commits in that WAL, and its rows for the table of the writes."""
    _node, timeline, begin, end = (each.replace("_", "/") for each in Path(kept).name.split("-")[:4])
    table = on_follower(shell, "SELECT pg_relation_filenode('attachment')")
    dump = ("--user=0", f"--volume={kept}:/wal:ro", "--entrypoint=pg_waldump", IMAGE, "--path=/wal", "-t", timeline)
    records = shell.attempt("docker", "run", "--rm", *dump, "-s", begin, "-e", end).stdout
    return records.count("desc: COMMIT"), len(re.findall(rf"rmgr: Heap .*desc: INSERT.*/{table} ", records))
