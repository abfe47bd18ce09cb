"""The routines and the faults of which a history is made."""

import random
import re
import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import yaml

from haop.errors import DeadlineExceeded
from haop.system.waiting import wait_until
from tests.journeys.losses.machine import CLUSTER
from tests.journeys.losses.owner import Owner
from tests.journeys.losses.stack import COMPOSE_FILE, FILES
from tests.journeys.twins.hosts import POSTGRES

_BACKUP, _OFFSITE = f"{CLUSTER}-backup-1", f"{CLUSTER}-offsite-1"
_SNAPSHOTS = "/haop-files/"  # restic's part of the store; the other names are encrypted
_BASE_BACKUP_BYTES = 500_000
_STEPS_OF_RETURN = (
    "save the present state",
    "download the files",
    "stop app",
    "data are kept until",
    "put the files into place",
    "create the containers",
    "start the application",
)
_SIGNAL_RECEIVER = (
    'for each in /proc/[0-9]*; do if grep -qsx pg_receivewal "$each/comm"; then kill -{} "${{each#/proc/}}"; fi; done'
)


def back_up(owner: Owner) -> None:
    owner.require("backup")


def deploy_in_new_folder(owner: Owner) -> None:
    """The former folder stays on a protected stack, and is deleted on an adopted one."""
    machine, release = owner.machine, f"/srv/releases/{len(owner.ledger.releases)}/shop"
    former, is_adopted = machine.folder, owner.stack.step == "adopt"
    machine.run(f"mkdir -p {release}; cp -a {'.' if is_adopted else '.env $(ls | grep -vx ' + CLUSTER + ')'} {release}")
    machine.folder = release
    owner.deploy()
    if is_adopted:
        machine.haops_folder = release
        machine.run(f"rm -r {former}")
        owner.require("up --yes")
        machine.run("docker compose up --detach")


def take_deployment_back(owner: Owner) -> None:
    """A release migrates and converts the uploads. haop is killed during the return, and the owner repeats it."""
    machine, shown = owner.machine, "docker inspect --format '{{.Image}}' shop-app-1; cat image/release"
    rows = "sql 'SELECT md5(array_agg(id ORDER BY id)::text) FROM orders'"
    owner.take_snapshot()
    before = machine.run(f"{shown}; {rows}"), machine.uploads()
    machine.run(f"""
        echo bad >image/release; docker compose up --detach --build
        sql 'ALTER TABLE orders RENAME id TO number' 'DELETE FROM orders WHERE number % 7 = 0'
        app sh -c 'for upload in {FILES}/*/upload-*; do if [ -e $upload ]; then echo converted >$upload; fi; done'
        {"docker image prune --force" if owner.stack.image == "stored" else ""}""")
    plan = machine.haop("restore deployment --dry-run").stdout
    command = re.search(r"haop (restore deployment --to-time \S+ --yes)", plan)[1]
    machine.kill_haop(command, after=random.Random(str(owner.stack)).choice(_STEPS_OF_RETURN))
    owner.require(command)
    if (machine.run(f"{shown}; {rows}"), machine.uploads()) != before:
        owner.violations.append("other application: it is not as it was before the deployment")


def add_mount(owner: Owner, source: str | None, name: str) -> None:
    """Deploy with another mount for uploads, in place of any with that name. Without a source it is anonymous."""
    document = owner.machine.compose_file()
    application = document["services"]["app"]
    others = [each for each in application["volumes"] if not each.endswith(f"/{name}")]
    application["volumes"] = [*others, ":".join(filter(None, (source, f"{FILES}/{name}")))]
    if source and "/" not in source:
        document["volumes"][source] = {}
    owner.machine.put(COMPOSE_FILE, yaml.safe_dump(document))
    owner.deploy()


def take_key_from_shell(owner: Owner) -> None:
    document = owner.machine.compose_file()
    document["services"]["app"]["environment"]["VAULT_KEY"] = "${VAULT_KEY:?}"
    owner.machine.put(COMPOSE_FILE, yaml.safe_dump(document))
    owner.machine.exports = f"export VAULT_KEY={secrets.token_hex(8)}"
    owner.deploy()
    owner.note("app sh -c 'echo $VAULT_KEY'")
    owner.note("docker compose config | grep VAULT_KEY")


def join_external_network(owner: Owner) -> None:
    document = owner.machine.compose_file()
    document["networks"] = {"lan": {"external": True}}
    document["services"]["app"]["networks"] = {"default": {}, "lan": {"ipv4_address": "10.231.7.11"}}
    owner.machine.put(COMPOSE_FILE, yaml.safe_dump(document))
    owner.machine.run("docker network create --subnet 10.231.7.0/24 lan")
    owner.deploy()
    owner.note("docker inspect --format '{{.NetworkSettings.Networks.lan.IPAddress}}' shop-app-1")


def add_other_database(owner: Owner) -> None:
    """Deploy a PostgreSQL that haop does not archive."""
    machine, document = owner.machine, owner.machine.compose_file()
    machine.edit(f"{machine.haops_folder}/{CLUSTER}/haop.toml", r"^exclude = \[", 'exclude = ["image of stats", ')
    owner.require("up --yes")
    stats = {"image": POSTGRES["glibc"], "restart": "unless-stopped", "environment": {"POSTGRES_PASSWORD": "of-stats"}}
    document["services"]["stats"] = {**stats, "volumes": ["stats:/var/lib/postgresql"]}
    document["volumes"]["stats"] = {}
    machine.put(COMPOSE_FILE, yaml.safe_dump(document))
    owner.deploy()
    psql = "docker exec shop-stats-1 psql -XAtq -U postgres"
    machine.eventually("docker exec shop-stats-1 pg_isready -h 127.0.0.1")
    machine.run(f"{psql} -c 'CREATE TABLE pages AS SELECT gen_random_uuid() AS id FROM generate_series(1, 1000)'")
    # The snapshot of the deployment may precede the table, and the later ones within the hour share its dump.
    owner.take_snapshot()
    owner.note(f"{psql} -c 'SELECT md5(string_agg(id::text, chr(10) ORDER BY id)) FROM pages'")


def empty_mount(owner: Owner, name: str) -> None:
    owner.machine.run(f"app sh -c 'rm {FILES}/{name}/*'")
    owner.ledger.wipe(name)


def replace_volume(owner: Owner) -> None:
    """A deployment renames a volume, so Docker creates an empty one."""
    add_mount(owner, "photos2", "photos")
    owner.ledger.wipe("photos")


def change_database_password(owner: Owner) -> None:
    password = secrets.token_hex(8)
    owner.machine.run(f"""sql "ALTER ROLE shop PASSWORD '{password}'"; echo PASSWORD={password} >.env""")
    owner.deploy()


def change_store_password(owner: Owner) -> None:
    owner.set_variable("OFFSITE_PASSWORD", secrets.token_hex(16))
    owner.require("up --yes")


def change_store_password_and_path(owner: Owner) -> None:
    owner.set_variable("OFFSITE_PASSWORD", secrets.token_hex(16))
    owner.move_to_new_path()


def change_store_key(owner: Owner) -> None:
    kept = owner.machine.kept_file
    owner.new_key = owner.store.replace_key()
    owner.set_variable("OFFSITE_KEY", owner.new_key)
    owner.require("up --yes")
    if owner.store.line.is_down and owner.machine.kept_file == kept:  # haop could not test the key
        owner.ledger.lose_store()


def keep_file_in_password_manager(owner: Owner) -> None:
    owner.machine.kept_file = " ".join(owner.machine.kept_file.splitlines())


def crash_server(owner: Owner) -> None:
    """Docker starts a protected container again, and the guard promotes the standby of an adopted one."""
    if owner.stack.step == "protect":
        owner.machine.run("docker restart --signal KILL shop-db-1")
    else:
        owner.machine.run(f"docker kill {CLUSTER}-$(sql 'SHOW cluster_name')-1")


def cut_power(owner: Owner) -> None:
    owner.machine.host.power_off()
    owner.store.line.drop_connections()
    owner.machine.host.start()


def stall_backup_disk(owner: Owner) -> None:
    """A stopped pg_receivewal is one that waits for its disk. Meanwhile the server writes more WAL than it keeps."""
    machine, signal = owner.machine, f"docker exec --user postgres {_BACKUP} sh -c '{_SIGNAL_RECEIVER}'"
    sender = "FROM pg_stat_replication WHERE state = 'streaming' AND application_name ~ '^haop_(archive|backup)'"
    machine.eventually(f'sql "SELECT count(*) {sender}" | grep -x 1')
    machine.run(signal.format("STOP"))
    machine.run(f'sql "SELECT pg_terminate_backend(pid) {sender}"')  # as its timeout would
    owner.write()
    machine.run("sql " + "'INSERT INTO visits DEFAULT VALUES' 'SELECT pg_switch_wal()' " * 8 + "CHECKPOINT CHECKPOINT")
    machine.run(signal.format("CONT"))


def kill_upload(owner: Owner) -> None:
    """Kill the offsite service while it uploads a segment of WAL."""
    machine, line = owner.machine, owner.store.line
    was_slow, line.is_slow, before = line.is_slow, True, line.uploaded_bytes
    machine.run("""sql 'INSERT INTO visits (note) SELECT gen_random_uuid() FROM generate_series(1, 30000)' \
        'SELECT pg_switch_wal()'""")
    with suppress(DeadlineExceeded):  # the service may be waiting for a store that has failed before
        wait_until(
            lambda: machine.let_a_minute_pass(patience=2) or line.uploaded_bytes > before + 150_000,
            deadline=60,
            waiting_for="a part of an upload",
        )
    machine.run(f"docker kill {_OFFSITE}")
    line.drop_connections()
    line.is_slow = was_slow
    machine.run(f"docker start {_OFFSITE}")


def shift_clock(owner: Owner) -> None:
    """The servers' clock is two hours ahead during a commit and a backup, and is then corrected."""

    def set_clock(seconds_ahead: int) -> None:
        servers = ["shop-db-1"] if owner.stack.step == "protect" else [f"{CLUSTER}-db1-1", f"{CLUSTER}-db2-1"]
        for container in (*servers, _BACKUP):
            owner.machine.eventually(f"docker exec {container} truncate --size={seconds_ahead} /dev/shm/seconds-ahead")

    set_clock(7200)
    owner.write()
    back_up(owner)
    time.sleep(2)  # for a report of the receiver with that time
    set_clock(0)


def remove_objects(owner: Owner, choose: Callable[[dict[str, int]], list[str]]) -> None:
    """Remove objects, as a lifecycle rule or a colleague might. haop may take until its next backup to notice."""
    owner.store.remove({*choose(owner.store.objects())})
    owner.ledger.lose_store()
    owner.store.line.slow_bytes_per_second *= 10  # The command waits until all backups are uploaded again.
    back_up(owner)
    owner.store.line.slow_bytes_per_second //= 10


def slow_down_store(owner: Owner) -> None:
    owner.store.line.is_slow = True


def fail_store(owner: Owner) -> None:
    owner.store.line.is_down = True
    owner.store.line.drop_connections()


def _base_backups(objects: dict[str, int]) -> list[str]:
    return [name for name, size in objects.items() if size > _BASE_BACKUP_BYTES and _SNAPSHOTS not in name]


def _of_restic(folder: str, objects: dict[str, int]) -> list[str]:
    return [name for name in objects if _SNAPSHOTS in name and f"/{folder}/" in name]


# Each lasts until the end of its step.
STORE_FAULTS = {"slow-store": slow_down_store, "failing-store": fail_store}
# A snapshot follows these.
OF_FILES = {
    "deploy": Owner.deploy,
    "new-folder": deploy_in_new_folder,
    "new-volume": partial(add_mount, source="avatars", name="avatars"),
    "new-bind": partial(add_mount, source="/srv/exports", name="exports"),
    "anonymous-volume": partial(add_mount, source=None, name="thumbnails"),
    "dot-folder": partial(add_mount, source="~/.config/shop/drafts", name="drafts"),
    "shell-variable": take_key_from_shell,
    "external-network": join_external_network,
    "other-database": add_other_database,
    "emptied-volume": partial(empty_mount, name="photos"),
    "emptied-folder": partial(empty_mount, name="invoices"),
    "replaced-volume": replace_volume,
    "database-password": change_database_password,
    "returned-deployment": take_deployment_back,
}
OF_SECRETS = {
    "store-password": change_store_password,
    "store-path": change_store_password_and_path,
    "store-key": change_store_key,
    "password-manager": keep_file_in_password_manager,
}
OF_MACHINE = {
    "crash": crash_server,
    "power-cut": cut_power,
    "slow-disk": stall_backup_disk,
    "killed-upload": kill_upload,
    "wrong-clock": shift_clock,
}
REMOVALS = {
    "removed-all": partial(remove_objects, choose=list),
    "removed-oldest": partial(remove_objects, choose=lambda objects: [*objects][: len(objects) // 2]),
    "removed-backups": partial(remove_objects, choose=_base_backups),
    "removed-restic-keys": partial(remove_objects, choose=partial(_of_restic, "keys")),
    "removed-restic-data": partial(remove_objects, choose=partial(_of_restic, "data")),
}
DEALT = OF_FILES | OF_SECRETS | OF_MACHINE | REMOVALS
ACTIONS = DEALT | STORE_FAULTS | {"backup": back_up, "snapshot": Owner.take_snapshot}
