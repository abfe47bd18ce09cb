"""The columns: how each deployment is set up, and what its operator types after a mistake or a loss."""

import re
import shlex
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from benchmarks.side import TABLE
from benchmarks.survival.machine import BACKUPS, COMMAND_SECONDS, Machine
from haop.model.lsn import Lsn
from haop.restore.nodes import WRITABLE
from haop.system.waiting import wait_until
from tests.journeys.owner import Shell

SCALE = 10  # of pgbench: 150 MB
_CLUSTER = "shop-ha"
_DUMP = f"{BACKUPS}/shop.dump"
_IN_DB = "docker compose exec -T db"
_SFTP_PORT = 2222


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
    """haop's defaults, and backups."""

    command: Sequence[str] = ("adopt",)

    def set_up(self) -> None:
        super().set_up()
        self.first.haop(*self.command, "db", "--yes", "--backup", BACKUPS)

    def await_health(self) -> None:
        self.first.await_health()

    def back_up(self) -> None:
        self.first.haop("backup")

    def restore_table(self) -> None:
        self.first.haop("restore", "table", "public.gaps", "--before", self._commit_of_drop(), "--yes")

    def restore_table_by_file(self) -> None:
        """As with 0.5.0, whose restore ends with a third command."""
        printed = self.first.haop("restore", "--table", "public.gaps", "--before", self._commit_of_drop())
        self.first.haop(*shlex.split(printed.splitlines()[-1])[1:])

    def _commit_of_drop(self) -> str:
        commits = re.findall(r"(?m)^ *(\S+) .* dropped public\.gaps", self.first.haop("backup", "changes"))
        return str(max(commits, key=Lsn.parse))


class OneMachine(WithHaop):
    command: Sequence[str] = ("adopt", "--stop-with-stack")

    def prepare_loss(self) -> Machine:
        """The offsite store is added last: its first upload comes at once, and a later one after a minute."""
        self.back_up()
        self.copy_offsite()
        self.second.put(self.first.file(), ".")
        return self.first

    def copy_offsite(self) -> None:
        self._add_offsite_store()
        newest = max(self.first.file(BACKUPS).glob("backups/*.info")).stem
        wait_until(
            lambda: newest in self.first.try_haop("backup", "list", "--offsite", "--json").stdout,
            deadline=420,
            pause=3,
            waiting_for="the offsite copy",
        )

    def take_over(self) -> None:
        """The operator starts the application in a second terminal, as soon as haop says that it may."""
        second, screen = self.second, self.second.file(self.second.home / "screen")
        with ThreadPoolExecutor(1) as pool:
            command = f"{second.python} -m haop up --from-backup --yes >{second.home}/screen 2>&1"
            restore = pool.submit(second.attempt, "sh", "-c", command)
            wait_until(
                lambda: restore.done() or (screen.exists() and WRITABLE in screen.read_text()),
                deadline=COMMAND_SECONDS,
                pause=0.05,
                waiting_for="the restore",
            )
            self.start_application()
        print(screen.read_text(), flush=True)
        assert restore.result().returncode == 0

    def start_application(self) -> None:
        self.second.start_application()

    def _add_offsite_store(self) -> None:
        """An SFTP server on the third machine, with the keys of the lab."""
        host, keys = self.third.host, self.third.host.folder.parent
        options = (
            f"ListenAddress {host.address}:{_SFTP_PORT}",
            f"HostKey {keys / 'host_key'}",
            f"AuthorizedKeysFile {keys / 'id.pub'}",
            "StrictModes no",
            "PidFile none",
            "PasswordAuthentication no",
            "Subsystem sftp internal-sftp",
        )
        Shell(host, "/").run(shutil.which("sshd"), "-f", "/dev/null", *(f"-o{each}" for each in options))
        store = f"sftp://{self.third.name}@{host.address}:{_SFTP_PORT}{BACKUPS}/shop"
        host_key, key = (keys / "host_key.pub").read_text().strip(), (keys / "id").read_text()
        self.first.edit(f"{_CLUSTER}/haop.toml", r"\Z", f'\n[offsite]\nstore = "{store}"\nhost_key = ["{host_key}"]\n')
        self.first.edit(f"{_CLUSTER}/.env", r"\Z", f'OFFSITE_KEY="{key}"\nOFFSITE_PASSWORD=of-the-benchmark\n')
        self.first.haop("up", "--yes")


class Protected(OneMachine):
    command = ("protect",)

    def take_over(self) -> None:
        self.second.start_database()
        super().take_over()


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
        self.first.haop("move", "on-hosts", *(f"--host={host}" for host in hosts), "--yes")

    def prepare_loss(self) -> Machine:
        """Not the application's machine: haop would not start the application elsewhere."""
        node = "db4"  # on the second machine: the new nodes are numbered after the two old ones
        if self.first.status()["primary"] != node:
            self.first.haop("switchover", "--to", node, "--yes")
        return self.second


DEPLOYMENTS = {"plain": Plain, "protected": Protected, "one": OneMachine, "two": TwoMachines, "three": ThreeMachines}
