"""What a story is written with: the owner's machine with Miniflux on it, and steps that end with the check."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from haop.system.waiting import wait_until
from tests import support
from tests.applications.clients import Miniflux
from tests.applications.installation import installed, up
from tests.applications.writers import Writes, writing
from tests.journeys.check import Check, Expected
from tests.journeys.machine import Machine
from tests.monitoring.receiver import Receiver

COMPOSE_FILE = "docker-compose.yml"
_FIRST_ROWS = 100


class Journey:
    def __init__(self, check: Check) -> None:
        self.check, self.machine = check, check.machine
        self.cluster = f"{self.machine.folder.name}-ha"  # the name and the sub-folder that `haop adopt` chooses
        self.first_port = support.free_ports(5)  # parallel tests would choose the same default ports

    @contextmanager
    def step(self, name: str, then: Expected) -> Iterator[list[Writes]]:
        """Users write through the application before, during and after the block. Then comes the check."""
        begun = time.monotonic()
        self.check.receiver.messages.clear()
        with writing(self.check.client, name, self.check.acknowledged) as writers:
            yield writers
        done = time.monotonic()
        self.check(then)
        print(f"{name}: {done - begun:.0f} s, and {time.monotonic() - done:.0f} s for the check")

    def primary(self) -> str:
        """The node to which the application's address leads."""
        return self.check.sql("SHOW cluster_name")

    def await_message(self, title: str) -> None:
        """Wait for an alert of this step."""
        titles, wanted = self.check.receiver.titles, f"{self.cluster}: {title}"
        wait_until(lambda: wanted in titles(), deadline=60, waiting_for=f"the message '{wanted}'")


@contextmanager
def with_miniflux(folder: Path, edit: Callable[[Machine], None] = lambda _: None) -> Iterator[Journey]:
    """A stack that runs and has data, and has never seen haop; an empty folder for backups; a receiver of alerts."""
    client, repository = Miniflux(), folder / "backups"
    repository.mkdir()
    with Receiver().running() as receiver, installed(client.name, folder, lambda new: edit(Machine(new))) as stack:
        machine = Machine(stack)
        # As in production, the application keeps its address, and comes back after a reboot.
        machine.replace(COMPOSE_FILE, "127.0.0.1::8080", f"127.0.0.1:{support.free_ports(1)}:8080")
        machine.replace(COMPOSE_FILE, "  app:\n", "  app:\n    restart: unless-stopped\n")
        up(stack, client)
        check = Check(machine=machine, client=client, repository=repository, receiver=receiver)
        # With a password, Miniflux computes a bcrypt hash for each request, and the writers would take a whole core.
        check.sql("INSERT INTO api_keys (user_id, token, description) VALUES (1, 'of-the-journey', 'journey')")
        client.headers = {"X-Auth-Token": "of-the-journey"}
        for number in range(_FIRST_ROWS):
            client.write(text := f"Before haop {number}")
            check.acknowledged.add(text)
        yield Journey(check)
