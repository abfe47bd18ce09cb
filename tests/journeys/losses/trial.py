"""Takes a stack through a history, loses its machine, and collects the broken promises."""

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from haop.clients.docker import compose
from haop.guard import config as guard
from haop.system.programs import run
from tests.core.compose.stacks import try_docker
from tests.core.hosts import lab
from tests.journeys.losses import actions, ledger, offsite, oracle, rescue
from tests.journeys.losses.histories import LOSS, History
from tests.journeys.losses.machine import ENGINE, Machine
from tests.journeys.losses.oracle import Promise, Restored
from tests.journeys.losses.owner import Owner
from tests.journeys.twins import hosts
from tests.releases.versions import Version


def violations(history: History, version: Version, folder: Path) -> list[str]:
    """Run a history with a version of haop, and return all that it finds."""
    count = 2 + sum(LOSS in step for step in history.steps)
    with hosts.prepared(count, ENGINE) as made, offsite.running(history.stack.store, folder, made[0].gateway) as store:
        return Trial(history, version, made, store).run()


class Trial:
    def __init__(self, history: History, version: Version, spare: list[lab.Host], store: offsite.Offsite) -> None:
        self._history, self._version, self._spare = history, version, [*spare]
        self._begun = time.monotonic()
        self._guard_image = guard_image(version)
        self._found: list[str] = []
        self._machines: list[Machine] = []
        self._owner = Owner(history.stack, self._empty_machine(), store)

    def run(self) -> list[str]:
        owner, line = self._owner, self._owner.store.line
        self._say(f"HAOP_LOSSES={self._history}")
        with self._step("install"):
            owner.install()
        for step in self._history.steps:
            with self._step("+".join(step)):
                for name in step:
                    if name == LOSS:
                        self._lose_machine_and_go_on()
                    else:
                        actions.ACTIONS[name](owner)
                    if name not in {*actions.STORE_FAULTS, "snapshot"}:
                        owner.write()
            line.is_slow = line.is_down = False
        with self._step("the end"):
            promise = owner.repair()
            self._power_off()
            self._restore(promise, is_final=True)
        return self._found

    def _lose_machine_and_go_on(self) -> None:
        owner = self._owner
        owner.machine.let_a_minute_pass()
        promise = owner.machine.promise()
        self._power_off()
        take_back = owner.store.restore_point()
        machine, restored = self._restore(promise, is_final=False)
        if not (restored.refusals or owner.violations):
            owner.ledger.rows_stored_until, owner.ledger.files_stored_until = oracle.promised_times(
                owner.ledger, promise
            )
        if self._history.stack.after_loss == "replaced" and restored.is_in_service and not owner.violations:
            owner.machine = machine
            owner.ledger.go_on_with(
                ledger.last_commit(restored.rows), restored.release, restored.files.keys(), restored.outputs
            )
        else:
            machine.host.power_off()
            owner.store.line.drop_connections()
            take_back()
            owner.machine.host.start()

    def _power_off(self) -> None:
        machine, line = self._owner.machine, self._owner.store.line
        print(machine.logs())
        machine.host.power_off()
        line.drop_connections()
        line.is_slow = line.is_down = False

    def _restore(self, promise: Promise, *, is_final: bool) -> tuple[Machine, Restored]:
        self._say(f"the machine is lost: {promise}")
        machine = self._empty_machine()
        new_key = self._owner.new_key if promise.denies_database else ""  # after a yes, the file alone must do
        restored = rescue.restore(
            machine, self._owner.machine.kept_file, new_key, [fact.script for fact in self._owner.ledger.facts]
        )
        self._owner.violations += oracle.violations(self._owner.ledger, promise, restored, is_final=is_final)
        return machine, restored

    def _empty_machine(self) -> Machine:
        host = self._spare.pop(0)
        host.start()
        if self._guard_image != guard.image()["image"]:
            host.load([self._guard_image])
        self._machines.append(Machine(host, self._version.python, self._say))
        return self._machines[-1]

    @contextmanager
    def _step(self, title: str) -> Iterator[None]:
        self._say(title)
        try:
            yield
        except Exception as error:
            error.add_note(f"in {title} of HAOP_LOSSES={self._history}")
            for machine in (each for each in self._machines if each.host.is_on):
                print(machine.logs())
            raise
        finally:
            for machine in self._machines:
                self._owner.violations += [f"traceback: {each}" for each in machine.tracebacks]
                machine.tracebacks.clear()
            for each in self._owner.violations:
                self._found.append(f"{title}: {each}")
                self._say(f"VIOLATED in {self._found[-1]}")
            self._owner.violations.clear()

    def _say(self, line: str) -> None:
        """Of a parallel run, pytest shows only the standard error at once."""
        print(
            f"seed {self._history.seed}: {time.monotonic() - self._begun:4.0f} s  {line}", file=sys.stderr, flush=True
        )


def guard_image(version: Version) -> str:
    """Build the image of a version's guard on this machine: the hosts reach no package index."""
    image = run((version.python, "-Pc", "from haop.guard import config; print(config.image()['image'])")).stdout.strip()
    if try_docker("image", "inspect", image).returncode:
        compose.build(image, version.root / "compose/monitoring", guard.image()["arguments"], print)
    return image
