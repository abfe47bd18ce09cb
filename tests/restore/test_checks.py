"""Every kind of restore goes through every check, on one protected stack that has all the dangers at once."""

import json
import re
import shlex
import shutil
from datetime import datetime

import pytest

from haop.system.waiting import wait_until
from tests.backup.store import KEY, KEY_ID, Store
from tests.backup.support import cleaned_up
from tests.bridge import docker_bridge
from tests.polling import poll
from tests.restore.machine.machines import URL, remove
from tests.steps.protect.stack import HAOP, plain
from tests.support import free_ports

pytestmark = pytest.mark.timeout(1500)

NOTE, MISSING, NOTHING = "notes", "missing", None
CHECKS = ("room", "publications", "architecture", "collations", "overwrite", "snapshot", "deployment")
# The disks have room, and no restore here may overwrite a file: test_room.py and test_preflight.py have those refusals.
EXPECTED = {
    "undo": (NOTHING, NOTE, NOTHING, NOTHING, NOTHING, NOTHING, NOTE),
    "rows": (NOTHING, NOTE, NOTHING, NOTHING, NOTHING, NOTHING, NOTE),
    "table": (NOTHING, NOTE, NOTHING, NOTHING, NOTHING, NOTHING, NOTE),
    "file": (NOTHING, NOTHING, NOTHING, NOTHING, NOTHING, MISSING, NOTHING),
    "copy": (NOTHING, NOTHING, NOTE, NOTE, NOTHING, NOTHING, NOTHING),
    "cluster": (NOTHING, NOTE, NOTE, NOTE, NOTHING, MISSING, MISSING),
    "from-backup": (NOTHING, NOTHING, NOTE, NOTE, NOTHING, MISSING, MISSING),
    "machine": (NOTHING, NOTHING, NOTE, NOTE, NOTHING, NOTHING, NOTHING),
}
WORDS = 2000
DATA = f"""
    CREATE COLLATION sorted (locale = 'C'); CREATE EXTENSION pg_trgm;
    CREATE TABLE words (word text COLLATE sorted PRIMARY KEY, again text);
    INSERT INTO words SELECT CASE n % 2 WHEN 0 THEN upper(md5(n::text)) ELSE md5(n::text) END, n
    FROM generate_series(1, {WORDS}) AS n;
    CREATE INDEX trigrams ON words USING gin (again gin_trgm_ops);
    CREATE TABLE notes AS TABLE words; ALTER TABLE notes ADD PRIMARY KEY (word);
    CREATE PUBLICATION everything FOR ALL TABLES"""
# As after a change of the C library, the indexes have another order than the server's.
OTHER_LIBRARY = """UPDATE pg_collation SET collcollate = 'en_US.utf8', collctype = 'en_US.utf8', collversion = '1.0'
    WHERE collname = 'sorted'"""
BY_INDEX = (
    "SET enable_seqscan = off",
    "SELECT count(*) FROM {0} AS each WHERE (SELECT true FROM {0} WHERE word = each.word)",
)
OTHER_MACHINE = """mkdir /tmp/arm; printf '#!/bin/sh\\necho other64' >/tmp/arm/uname; chmod -R 755 /tmp/arm
    PATH=/tmp/arm:$PATH sh /etc/haop/backup.sh take full"""
SENT = """SELECT string_agg(encode(data, 'escape'), '') FROM pg_logical_slot_get_binary_changes(
    'subscriber', NULL, NULL, 'proto_version', '1', 'publication_names', 'everything')"""


def deploy(stack, release):
    application = {
        "image": "postgres:17",
        "init": True,
        "entrypoint": ["sleep", "infinity"],
        "tmpfs": ["/var/lib/postgresql/data"],
        "environment": {"RELEASE": release},
        "volumes": ["media:/media"],
    }
    services = {"db": stack.service, "app": application}
    (stack.folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}, "media": {}}}))
    stack.up()


def later_than_now():
    """Return a time that lies between whole seconds, as Docker and restic record them, before and after the call."""
    start = datetime.now().astimezone()
    wait_until(lambda: (datetime.now().astimezone() - start).total_seconds() > 2.2, deadline=5, waiting_for="the time")
    return datetime.fromtimestamp(start.timestamp() + 1.1).astimezone().isoformat()


def found_by_index(stack, table):
    return int(stack.sql(*(each.format(table) for each in BY_INDEX)))


def uploads(stack, volume):
    return len([*stack.volume(volume).iterdir()])


def restore(stack, *arguments):
    """Run a restore, note its row of the table and its exit code, and return its outcome."""
    done = stack.run(*HAOP, *arguments, "--yes", "--json", code=None)
    print(done.stderr, done.stdout)
    outcome = json.loads(done.stdout)["outcome"]
    verdicts = {each["check"]: key for key in (NOTE, "unknown", MISSING) for each in outcome[key]}
    stack.found[outcome["kind"]] = (*map(verdicts.get, CHECKS), done.returncode)
    return outcome


def follow(stack, outcome, check):
    """Run the command with which the hint of a check ends, and return what it has restored."""
    (hint,) = (each["hint"] for each in outcome["missing"] if each["check"] == check)
    restored, _ = stack.haop(*shlex.split(hint.rpartition(": haop ")[2]), "--json")["outcome"]["restored"]
    return re.search(r" as (?:the volume )?(\S+)", restored)[1]


@pytest.fixture
def stack(monkeypatch):
    with plain(command=["postgres", "-c", "wal_level=logical"]) as made, Store(docker_bridge()).running() as store:
        for name, value in {"ENDPOINT": store.url, "KEY_ID": KEY_ID, "KEY": KEY}.items():
            monkeypatch.setenv(f"OFFSITE_{name}", value)
        deploy(made, "1")
        made.docker("compose", "exec", "app", "sh", "-c", 'for n in $(seq 60); do echo "$n" >"/media/$n"; done')
        made.sql(DATA)
        made.sql(OTHER_LIBRARY)
        made.protect("--backup-files", "--offsite", URL)
        made.docker("exec", "--user=postgres", made.backup, "sh", "-ec", OTHER_MACHINE)
        made.sql("SELECT pg_create_logical_replication_slot('subscriber', 'pgoutput')")
        made.write()
        made.target = later_than_now()
        made.sql("DELETE FROM orders", "DROP TABLE notes")
        later_than_now()
        made.docker("compose", "exec", "app", "sh", "-c", "rm /media/*")
        deploy(made, "2")
        poll(
            lambda: "was emptied" in str(made.haop("status", "--json", code=None)),
            deadline=180,
            waiting_for="the snapshot after the deployment",
        )
        try:
            yield made
        finally:
            remove(made)


def test_every_kind_of_restore_goes_through_every_check(stack):
    assert found_by_index(stack, "words") < WORDS
    commits = {each["kind"]: each["commit"] for each in stack.haop("backup", "changes", "--json")["changes"]}
    deleted, dropped, stack.found = commits["deleted"], commits["dropped"], {}
    stack.sql(SENT)

    restore(stack, "restore", "rows", "orders", "--where", "id = 7", "--before", deleted)
    assert stack.orders() == 1
    restore(stack, "undo", deleted)
    restore(stack, "restore", "table", "notes", "--before", dropped)
    stack.sql("UPDATE notes SET again = 'sent later' WHERE again = '7'")
    assert (stack.orders(), found_by_index(stack, "notes")) == (1001, WORDS)
    sent = stack.sql(SENT)
    assert ("orders" in sent, "sent later" in sent, "restored_" in sent) == (True, True, False)

    assert "--to-time" in stack.haop("restore", "file", "media", "--yes", code=2)
    without_uploads = later_than_now()
    outcome = restore(stack, "restore", "file", "media", "--to-time", without_uploads)
    assert (follow(stack, outcome, "snapshot"), uploads(stack, f"{stack.name}_media")) == (f"{stack.name}_media", 60)
    stack.docker("compose", "exec", "app", "sh", "-c", "rm /media/*")  # the later restores meet that danger too

    copy = stack.folder.with_name(f"{stack.name}copy")
    restore(stack, "copy", str(copy), f"--first-port={free_ports(2)}", "--to-time", stack.target)
    with cleaned_up(copy):
        query = (f"-c{each.format('public.words')}" for each in BY_INDEX)
        assert stack.run(*HAOP, "-C", str(copy), "psql", "--superuser", "-Atq", *query).stdout == f"{WORDS}\n"

    stack.write()
    stack.haop("backup", "--full", code=None)
    stack.docker("restart", f"{stack.project.name}-offsite-1")  # it begins with an upload
    newest, copied = max(stack.repository.glob("backups/*.info")).stem, stack.repository / "offsite.backups"
    wait_until(lambda: newest in copied.read_text(), deadline=240, pause=1, waiting_for="the upload")

    outcome = restore(stack, "restore", "cluster", "--to-time", stack.target)
    assert found_by_index(stack, "words") == WORDS
    (hint,) = (remark["hint"] for remark in outcome["missing"] if remark["check"] == "deployment")
    assert "haop restore deployment --to-time" in hint

    stack.haop("down")  # While its services run, haop would replace the new data as those of any cluster.
    stack.docker("compose", "rm", "--stop", "--force", "db")
    stack.docker("volume", "rm", f"{stack.name}_data")
    stack.up("db")
    restore(stack, "restore", "cluster", "--to-time", stack.target)
    assert found_by_index(stack, "words") == WORDS

    recovery_file = shutil.copy(next(stack.project.glob(".haop/*-recovery.env")), stack.folder.parent)
    remove(stack)
    shutil.rmtree(stack.folder)
    stack.folder.mkdir()
    restore(stack, "restore", "machine", recovery_file, "--line=original", "--production", "--to-time", without_uploads)
    assert found_by_index(stack, "words") == WORDS
    assert (stack.docker("compose", "ps", "--services").split(), uploads(stack, f"{stack.name}_media")) == (
        ["app", "db"],
        60,
    )

    assert stack.found == {kind: (*row, 3 if MISSING in row else 0) for kind, row in EXPECTED.items()}
