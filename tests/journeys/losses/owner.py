"""The owner of a stack: writes through the application, deploys, and keeps the ledger."""

import os
import re
import secrets
import time

from tests.journeys.losses import ledger, oracle, rescue
from tests.journeys.losses.ledger import Fact, Ledger, Upload
from tests.journeys.losses.machine import CLUSTER, Machine
from tests.journeys.losses.offsite import Offsite
from tests.journeys.losses.oracle import Promise
from tests.journeys.losses.stack import FILES, Stack

_FIRST_UPLOADS = 20  # few, but more than a history adds
_REPAIR_SECONDS = 240
_REPAIRS = re.compile(
    r"haop (acknowledge|up|backup --full|backup prune|backup verify|backup|drill restore --offsite)(?! [a-z-])"
)


class Owner:
    def __init__(self, stack: Stack, machine: Machine, store: Offsite) -> None:
        self.stack, self.machine, self.store = stack, machine, store
        self.ledger = Ledger()
        self.violations: list[str] = []
        self.new_key = ""  # the store's provider has it, so it outlives the machine

    def install(self) -> None:
        """Start the stack, fill it, and add haop with a store and snapshots."""
        machine = self.machine
        for name, text in self.stack.files().items():
            machine.put(name, text)
        self.deploy()
        machine.eventually("sql SELECT")
        machine.run(f"""
            sql 'CREATE TABLE orders (id int PRIMARY KEY) WITH (autovacuum_enabled = off)' \\
                'INSERT INTO orders SELECT generate_series(1, {ledger.FIRST_ROWS})' \\
                'CREATE TABLE visits (id serial, note text)'""")
        self.write(_FIRST_UPLOADS)
        machine.run("sql 'VACUUM orders' 'SELECT pg_switch_wal()' CHECKPOINT")
        self.ledger.rows_stored_until = self.ledger.files_stored_until = time.time()
        options = f"--offsite {self.store.url} --yes"
        if "HAOP_LOSSES_COMMIT" in os.environ:  # Before 0.7.0 these were no defaults.
            options += " --backup /srv/backups --backup-files"
        else:  # The registry of each host has the database's image, which would take most of a history's time.
            options += " --exclude 'image of db'" + (
                " --exclude 'image of app'" if self.stack.image == "excluded" else ""
            )
        done = machine.haop(f"{self.stack.step} db {options}", **self.store.variables)
        assert (done.returncode, bool(machine.kept_file)) == (0, True), done.stdout
        if self.stack.drill == "off" and "drill_every" in machine.run(f"cat {CLUSTER}/haop.toml"):  # not in 0.5.0
            machine.edit(f"{CLUSTER}/haop.toml", r'^drill_every = ".*?"', 'drill_every = "0s"')
            self.require("up --yes")

    def write(self, uploads: int = 1) -> None:
        """Make a commit, and upload files to each mount."""
        commit = len(self.ledger.commits)
        self.machine.eventually(f"sql '{ledger.statements(commit)}'")
        self.ledger.commits.append(time.time())
        paths = [f"{mount}/upload-{secrets.token_hex(4)}" for mount in self.machine.mounts() for _ in range(uploads)]
        files = {path: secrets.token_hex(16) for path in paths}
        script = "; ".join(f"echo {content} >{path}" for path, content in files.items())
        self.machine.run(f"app sh -ec 'cd {FILES}; {script}'")
        self.ledger.uploads += [Upload(path=path, content=content, at=time.time()) for path, content in files.items()]

    def deploy(self) -> None:
        """Build and start the next release."""
        self.machine.run(f"echo {len(self.ledger.releases)} >image/release; docker compose up --detach --build")
        self.ledger.releases.append(time.time())
        if self.stack.image == "stored" and "HAOP_LOSSES_COMMIT" not in os.environ:
            self.note("docker inspect --format '{{.Image}}' shop-app-1")  # Another build would have another ID.

    def note(self, script: str) -> None:
        """Record what a script prints now. It must print the same after a restore."""
        others = [fact for fact in self.ledger.facts if fact.script != script]
        self.ledger.facts = [*others, Fact(script=script, output=self.machine.run(script), at=time.time())]

    def take_snapshot(self) -> None:
        """Take the snapshot that the next hour would bring, without a backup of the database."""
        self.require(f"restore-point hour-{secrets.token_hex(3)}")

    def require(self, command: str) -> None:
        """Run a command that must do its work, even if it finds something amiss."""
        if (done := self.machine.haop(command)).returncode not in {0, 3}:
            self.violations.append(f"failed: haop {command}: {done.stdout[-400:].strip()}")

    def set_variable(self, name: str, value: str) -> None:
        path = f"{self.machine.haops_folder}/{CLUSTER}/.env"
        self.machine.edit(path, rf"""^{name}=("[^"]*"|'[^']*'|.*)""", f'{name}="{value}"')

    def move_to_new_path(self) -> None:
        path = f"{self.machine.haops_folder}/{CLUSTER}/haop.toml"
        self.machine.edit(path, r'^store = ".*"', f'store = "{self.store.url}-{secrets.token_hex(3)}"')
        self.ledger.lose_store()
        self.require("up --yes")

    def repair(self) -> Promise:
        """Let time pass and follow the hints, until haop promises the last write. Return its last answer."""
        machine, followed, deadline = self.machine, [], time.monotonic() + _REPAIR_SECONDS
        if "offsite-password" in {each["code"] for each in machine.status()["findings"]}:
            self.move_to_new_path()
        self.take_snapshot()
        while True:
            machine.let_a_minute_pass()
            promise = machine.promise()
            if oracle.covers_everything(self.ledger, promise) or time.monotonic() > deadline:
                return promise
            if not promise.survives and followed.count(promise.next_step) < 2:
                followed.append(promise.next_step)
                self._follow(promise)
            else:
                time.sleep(5)

    def _follow(self, promise: Promise) -> None:
        hint = promise.next_step
        fetched = rescue.fetch_files(self.machine, hint)
        commands = _REPAIRS.findall(hint)
        for command in commands:
            self.machine.haop(f"{command} --yes" if command.startswith(("up", "drill", "backup prune")) else command)
        if "acknowledge" in commands:  # the owner gives up only the files of which haop has told
            given_up = [each for each in self.ledger.uploads if each.is_wiped and each.mount in promise.why]
            if missed := [each for each in given_up if each.is_held and each.content not in fetched]:
                self.violations.append(f"lost files: this hint does not bring back {len(missed)}: {hint}")
            given_up = [each for each in self.ledger.uploads if each.is_wiped and each.mount in str(promise.warnings)]
            self.ledger.uploads = [each for each in self.ledger.uploads if each not in given_up]
            self.take_snapshot()
