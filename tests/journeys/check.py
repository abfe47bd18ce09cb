"""The check after every step: what the owner cares about, observed from outside."""

import json
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from haop.model.config.container import NODE
from tests.applications.clients import FAILURES, Miniflux
from tests.journeys.machine import Machine
from tests.monitoring.receiver import Receiver

# Of the severity info. They depend on the disks of the machine that runs the test, and on its other programs.
_OF_THE_MACHINE = {"backup-disk", "disk-filling"}
_NO_PROJECT = 2  # the exit code of `haop status`


class Broken(AssertionError):
    """A promise does not hold."""


@dataclass(frozen=True, kw_only=True)
class Expected:
    """What holds after a step. That the application writes, and has every acknowledged write, always does."""

    backups: bool
    alerts: bool
    status: int  # the exit code of `haop status`
    findings: set[str]  # all of their codes, also those of the severity info


@dataclass(kw_only=True)
class Check:
    machine: Machine
    client: Miniflux
    repository: Path
    receiver: Receiver
    acknowledged: set[str] = field(default_factory=set)
    seconds: float = 60  # for each promise: after a step the cluster may still be repairing itself

    def __call__(self, expected: Expected) -> None:
        """Raise `Broken` for the first promise that does not hold."""
        self._eventually(self._application_writes)
        self._no_write_is_lost()
        if expected.backups:
            self._eventually(self._wal_reaches_repository, uuid.uuid4().hex)
        if expected.alerts:
            self._eventually(self._alert_arrives)
        self._eventually(self._status_agrees, expected)

    def sql(self, statement: str) -> str:
        """Through the service `db`, which works before an adoption, during it, and after it is undone."""
        return self.machine.run(f'docker compose exec -T db psql -U miniflux -XAtqc "{statement}"')

    def _application_writes(self) -> None:
        try:
            self.client.write(text := f"Check {uuid.uuid4().hex}")
        except FAILURES as failure:
            raise Broken(f"the application cannot write: {failure!r}") from None
        self.acknowledged.add(text)

    def _no_write_is_lost(self) -> None:
        """Asks the database: the application might answer from a cache."""
        if lost := sorted(self.acknowledged - set(self.sql("SELECT title FROM categories").splitlines())):
            raise Broken(f"{len(lost)} of {len(self.acknowledged)} acknowledged writes are lost: {lost[:5]}")

    def _wal_reaches_repository(self, mark: str) -> None:
        """The mark is in the record twice, because a page's header may split one.

        Each attempt writes it again, because finished segments get compressed.
        """
        self.sql(f"SELECT pg_logical_emit_message(true, '{mark}', '{mark}')")
        for segment in self.repository.glob("wal/*.partial"):
            with suppress(FileNotFoundError):  # it was finished just now
                if mark.encode() in segment.read_bytes():
                    return
        raise Broken(f"backups do not go on: WAL that was written now is not in {self.repository}")

    def _alert_arrives(self) -> None:
        """Without a running notifier the command sends the message by itself, and exits with 0, but warns."""
        before = len(self.receiver.messages)
        done = self.machine.attempt("haop notify test")
        arrived = self.receiver.titles()[before:]
        if done.returncode or done.stderr or not any(title.endswith(": a test") for title in arrived):
            said = f"exit code {done.returncode}: {done.stdout}{done.stderr}".strip()
            raise Broken(f"an alert would not arrive: the receiver got {arrived}; haop notify test has {said}")

    def _status_agrees(self, expected: Expected) -> None:
        done = self.machine.attempt("haop status --json")
        status = json.loads(done.stdout or "{}")
        findings = {finding["code"] for finding in status.get("findings", ())} - _OF_THE_MACHINE
        if (done.returncode, findings) != (expected.status, expected.findings):
            raise Broken(
                f"haop status disagrees: exit code {done.returncode} with {sorted(findings)}, "
                f"not {expected.status} with {sorted(expected.findings)}\n{status.get('findings', '')}{done.stderr}"
            )
        if expected.status != _NO_PROJECT and status["primary"] != (reached := self.sql("SHOW cluster_name") or NODE):
            raise Broken(f"haop status disagrees: its primary is {status['primary']}, but db leads to {reached}")

    def _eventually(self, promise: Callable[..., None], *arguments: object) -> None:
        """Try until the promise holds; at the deadline raise its last reason."""
        deadline = time.monotonic() + self.seconds
        while time.monotonic() < deadline:
            with suppress(Broken):
                return promise(*arguments)
            time.sleep(0.2)
        return promise(*arguments)
