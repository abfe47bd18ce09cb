"""The columns: how each deployment is set up, and what its operator types after a mistake or a loss."""

import re
from collections.abc import Sequence

from benchmarks.side import TABLE
from benchmarks.survival import spare
from benchmarks.survival.machine import BACKUPS, Machine
from benchmarks.survival.store import start_store
from haop.model.lsn import Lsn
from haop.model.offsite_verdict import OffsiteAnswer
from haop.system.waiting import wait_until

SCALE = 10  # of pgbench: 150 MB
_CLUSTER = "shop-ha"
_DUMP = f"{BACKUPS}/shop.dump"
_IN_DB = "docker compose exec -T db"
_RECOVERY_FILE = f"{_CLUSTER}-recovery.env"


class Plain:
    """The application's stack as it is, on the first machine, with dumps."""

    def __init__(self, machines: Sequence[Machine], scale: int) -> None:
        self.machines, self.scale = machines, scale
        self.first, self.second, self.third = machines

    def set_up(self) -> None:
        self.first.start_database()
        self.first.start_application()
        self.first.fill("db", self.scale)
        self.first.sql(TABLE)

    def await_health(self) -> None:
        self.first.in_application("sh", "-c", "until pg_isready; do sleep 0.2; done")

    def back_up(self) -> None:
        self.first.run("sh", "-c", f"{_IN_DB} pg_dump --username=shop --format=custom >{_DUMP}")

    def restore_table(self) -> None:
        """By a list, because `--table` would leave out the primary key."""
        self.first.run("sh", "-c", f"{_IN_DB} sh -c 'pg_restore --list | grep gaps >/tmp/list' <{_DUMP}")
        self.first.run("sh", "-c", f"{_IN_DB} pg_restore --username=shop --dbname=shop --use-list=/tmp/list <{_DUMP}")

    def prepare_loss(self) -> Machine:
        """Do what must be done before a machine is lost, and return the one with the primary."""
        self.back_up()
        self.second.put(self.first.file(BACKUPS), BACKUPS)
        return self.first

    def take_over(self) -> None:
        """Start the database and the application on the second machine, after the loss of the first."""
        self.second.start_database()
        self.second.run("sh", "-c", f"{_IN_DB} pg_restore --username=shop --dbname=shop <{_DUMP}")
        self.second.start_application()


class WithHaop(Plain):
    """haop's defaults, without the snapshots of the files."""

    command: Sequence[str] = ("adopt",)

    def set_up(self) -> None:
        super().set_up()
        self.first.haop(*self.command, "db", "--yes", "--backup", BACKUPS, "--no-backup-files")

    def await_health(self) -> None:
        self.first.await_health()

    def back_up(self) -> None:
        self.first.haop("backup")

    def restore_table(self) -> None:
        self.first.haop("restore", "table", "public.gaps", "--before", self._commit_of_drop(), "--yes")

    def _commit_of_drop(self) -> str:
        commits = re.findall(r"(?m)^ *(\S+) .* dropped public\.gaps", self.first.haop("backup", "changes"))
        return str(max(commits, key=Lsn.parse))


class OneMachine(WithHaop):
    command: Sequence[str] = ("adopt", "--stop-with-stack")

    def prepare_loss(self) -> Machine:
        """The offsite store is added last: its first upload comes at once, and a later one after a minute."""
        first = self.first
        spare.renew(self.second)
        self.back_up()
        store = start_store(self.third)
        options = ("db", "--yes", "--offsite", store.url, "--backup-files")
        variables = (f"OFFSITE_HOST_KEY={store.host_key}", f"OFFSITE_KEY={store.key}")
        print(first.run(*variables, first.python, "-m", "haop", self.command[0], *options), flush=True)
        wait_until(
            lambda: first.status()["offsite"]["answer"] != OffsiteAnswer.NO,
            deadline=420,
            pause=1,
            waiting_for="the offsite copy",
        )
        text = first.run("cat", f"{_CLUSTER}/.haop/{_RECOVERY_FILE}")
        self.second.file(_RECOVERY_FILE).touch(0o600)
        self.second.file(_RECOVERY_FILE).write_text(f"{text}\n")
        self.second.own(_RECOVERY_FILE)
        return first

    def take_over(self) -> None:
        """With `--production`, haop starts the application as soon as the database takes writes."""
        self.second.haop("restore", "machine", _RECOVERY_FILE, "--production", "--yes")


class Protected(OneMachine):
    command = ("protect",)


class TwoMachines(WithHaop):
    def set_up(self) -> None:
        super().set_up()
        self.second.haop("follow", self.first.url, "--files", "--yes")

    def await_health(self) -> None:
        super().await_health()
        self.second.await_health()

    def prepare_loss(self) -> Machine:
        return self.first

    def take_over(self) -> None:
        self.second.haop("promote", "--accept-loss", "--start-application", answer="y", code=3)


class ThreeMachines(WithHaop):
    def set_up(self) -> None:
        super().set_up()
        hosts = (
            f"{each.host.name}=ssh://{each.name}@{each.host.address},{each.host.address}" for each in self.machines
        )
        self.first.haop("move", "on-hosts", *(f"--host={host}" for host in hosts), "--durability=async", "--yes")

    def prepare_loss(self) -> Machine:
        """Not the application's machine: haop would not start the application elsewhere."""
        node = "db4"  # on the second machine: the new nodes are numbered after the two old ones
        if self.first.status()["primary"] != node:
            self.first.haop("switchover", "--to", node, "--yes")
        return self.second


DEPLOYMENTS = {"plain": Plain, "protected": Protected, "one": OneMachine, "two": TwoMachines, "three": ThreeMachines}
