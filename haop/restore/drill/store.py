"""Reads the offsite store from a sandbox, with only the values of the recovery file."""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Self

from haop.backup import choice, store_program
from haop.backup.choice import Target, WalRun
from haop.backup.config import Offsite
from haop.backup.repository import Backup, Lineage
from haop.backup.service import OffsiteStore, concise_errors
from haop.backup.store.access import StoreAccess
from haop.core.cluster import Cluster
from haop.core.project import rendering
from haop.errors import HaopError
from haop.restore.drill.production import Position, Primary
from haop.restore.drill.scratch import Needs, Sandbox, Scratch
from haop.system.clock import SYSTEM_CLOCK

ARRIVAL_SECONDS = 300.0  # then the status raises an alert, too
ROUND_SECONDS = 70.0  # of the offsite service, with its uploads
_POLL_SECONDS = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class SandboxStore(OffsiteStore):
    """The store as a restore reads it, with `offsite.sh` in a sandbox in place of the running service."""

    sandbox: Sandbox
    access: StoreAccess

    @classmethod
    @contextmanager
    def opened(
        cls, cluster: Cluster, scratch: Scratch, access: StoreAccess, *, beside: Sandbox | None = None, reserve: int = 0
    ) -> Iterator[Self]:
        """Open a sandbox that reaches the store. It fetches into the shared folder of the sandbox `beside`."""
        service = cluster.sidecar(Offsite.name)
        if scratch.docker:  # Over hosts, the drill may run on another host than the service.
            rclone_image = cluster.project.spec.sidecars[Offsite.name].image
            store_program.provide_image(scratch.docker, str(rclone_image), lambda _line: None)
        needs = Needs(
            purpose="fetch" if beside else "store",
            reserve=reserve,
            beside=beside,
            image=str(service.image),
            capabilities=service.capabilities,
            network=scratch.store_network,
        )
        with scratch.open(needs) as sandbox:
            secrets = {"key_id": access.key_id, "key": access.key, "password": access.password}
            files = {f"{sandbox.own}/secrets/{name}": f"{text}\n" for name, text in secrets.items()}
            files[f"{sandbox.own}/secrets/{store_program.FILE}"] = store_program.text()
            files[f"{sandbox.own}/offsite.sh"] = rendering.offsite_script()
            sandbox.write({**files, f"{sandbox.own}/state/.keep": ""})
            yield cls(cluster, service, sandbox=sandbox, access=access)

    def run(self, *arguments: str) -> str:
        """Run a command of `offsite.sh` that only reads the store, and return its output."""
        own, shared = self.sandbox.own, self.sandbox.shared
        variables = {"HAOP_SECRETS": f"{own}/secrets", "HAOP_REPOSITORY": f"{shared}/repository", "HAOP_KEEP": ""}
        with concise_errors():
            return self.sandbox.run(
                "sh", f"{own}/offsite.sh", *arguments, variables={**self.access.offsite.store_environment, **variables}
            )

    def _run(self, *arguments: str) -> str:
        return self.run(*arguments)

    def reached(self, lineage: Lineage) -> Position | None:
        """Return the end of a lineage's WAL; None until all segments before the present one have been uploaded."""
        words = self.run("reached", lineage.name).split()
        return Position(words[0], int(words[1])) if words else None

    def await_commit(
        self, candidates: Sequence[Lineage], primary: Primary, token: str, committed: Position
    ) -> Lineage | None:
        """Return the lineage that gets production's WAL beyond a position; None if none does in time."""
        deadline = time.monotonic() + ARRIVAL_SECONDS
        while time.monotonic() < deadline:
            written = primary.write_again(token)
            for lineage in candidates:
                reached = self.reached(lineage)
                # Another cluster that writes to the store may be ahead of production.
                if reached and committed < reached and (len(candidates) == 1 or reached <= written):
                    return lineage
            time.sleep(_POLL_SECONDS)
        return None

    def verify(self, lineage: Lineage) -> tuple[Backup, int]:
        """Read every object that a restore of the latest state needs, and keep none. Returns the backup and the bytes.

        Raises:
            HaopError: an object is missing or damaged.
        """
        content, (backup, wal) = lineage.repository, needed(lineage)
        if wal.gap or not wal.segments or wal.segments[-1][1] < content.number(backup.end):
            following = wal.segments[-1][1] + 1 if wal.segments else content.number(backup.start)
            missing = wal.gap or content.name(backup.timeline, following)
            raise HaopError(f"the store lacks WAL segment {missing}, which backup {backup.id} needs")
        return backup, int(self.run("verify", lineage.name, content.name(*wal.segments[0]), *content.chain(backup)))


def needed(lineage: Lineage) -> tuple[Backup, WalRun]:
    """Return the backup and the WAL with which a restore of the latest state begins. Refuses if there is no backup."""
    route = choice.find_route(lineage.repository, Target(), SYSTEM_CLOCK.now())
    return route.backups[0], choice.wal_run(lineage.repository, route.history, route.backups[0].start)


def unusable_backups(lineage: Lineage, used: Backup) -> Iterator[str]:
    """Yield a problem for each backup that is newer than the one that a restore has to use, and is not whole."""
    for each in lineage.repository.backups:
        if each.id > used.id and not each.intact:
            yield f"backup {each.id} is damaged or incomplete in the store; a restore has to begin with {used.id}"
