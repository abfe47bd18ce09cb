"""Restores the database from the store into a sandbox without a network, checks it, and compares it with production."""

import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, cast

from haop.backup.config import Archive
from haop.backup.repository import Backup, Lineage
from haop.backup.service import BackupService
from haop.backup.store.access import StoreAccess
from haop.clients.docker import images
from haop.core.cluster import Cluster
from haop.core.project import rendering
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.errors import HaopError
from haop.model.config.spec import node_image
from haop.model.text import abridged_list, size
from haop.model.versions import VERSIONS
from haop.restore.checks import room
from haop.restore.drill import store
from haop.restore.drill.production import Catalog, Primary
from haop.restore.drill.scratch import Needs, NoRoom, Sandbox, Scratch
from haop.restore.drill.store import SandboxStore
from haop.restore.early_unpack import EarlyUnpack
from haop.restore.origin import Origin
from haop.restore.request import Source
from haop.system.progress import Progress

if TYPE_CHECKING:
    from haop.system.dialogue import Operator

_CHECK_BEGINS, _DAMAGE = "the copy accepts connections", "damage: "  # steps of backup.sh
_PREPARE = 'mkdir -p "$0/repository" && if [ "$(id -u)" = 0 ]; then chown postgres:postgres "$0/repository"; fi'
_SIZES = 'find "$0/repository" -type f -exec stat -c %s {} + | awk \'{ sum += $1 } END { printf "%.0f", sum }\''


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """What the restored database had, before it was deleted."""

    backup: Backup
    last_commit: datetime | None
    tokens: frozenset[str]  # of the drills' commits
    relations: frozenset[tuple[int, int]]  # as the keys of a `Catalog`
    problems: tuple[str, ...]
    read_bytes: int
    restore_seconds: float
    check_seconds: float


@dataclass(frozen=True, slots=True, kw_only=True)
class _SandboxService(BackupService):
    """`backup.sh` in a sandbox, on the repository that is fetched into its shared folder."""

    sandbox: Sandbox
    variables: Mapping[str, str]

    def run_isolated(
        self, arguments: Sequence[str], listen: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes]:
        script = f"{self.sandbox.shared}/backup.sh"
        yield self.sandbox.run("sh", script, *arguments, variables=self.variables, report=listen).encode()


def require_room(lineage: Lineage, postgres: int, free: int, total: int) -> None:
    """Raise `NoRoom` unless a disk can take the downloads and the copy, and keep its reserve. Pure."""
    content, (backup, wal) = lineage.repository, store.needed(lineage)
    chain = [each for each in content.backups if each.id in content.chain(backup)]
    copies = 2 if len(chain) > 1 and not VERSIONS[postgres].combines_by_links else 1
    needed = sum((each.stored_bytes or 1024 * each.kibibytes) + copies * 1024 * each.kibibytes for each in chain)
    needed += len(wal.segments) * content.segment_bytes  # the compressed WAL, and what its replay adds
    if needed + room.reserve(total) > free:
        raise NoRoom(f"a copy needs {size(needed)} and a reserve of {size(room.reserve(total))}; {size(free)} are free")


def restore(
    cluster: Cluster,
    scratch: Scratch,
    access: StoreAccess,
    lineage: Lineage,
    primary: Primary,
    *,
    reserve: int,
    progress: Progress,
) -> Copy:
    """Fetch, verify and recover the latest state as `haop restore machine` does, and check the result.

    Raises:
        HaopError: the store's backups cannot be restored.
        NoRoom: the disk was too small after all.
    """
    service = cluster.sidecar(Archive.name)
    needs = Needs(
        purpose="server",
        reserve=reserve,
        image=_image(cluster, primary),
        capabilities=service.capabilities,
        platform=cluster.project.spec.compose.platform,
    )
    with (
        scratch.open(needs) as server,
        SandboxStore.opened(cluster, scratch, access, beside=server, reserve=reserve) as offsite,
    ):
        files = rendering.restore_files(cluster.project.spec)
        server.write({f"{server.shared}/{name}": text for name, text in files.items()})
        server.run("sh", "-c", _PREPARE, server.shared)
        variables = {
            **service.environment,
            "HAOP_REPOSITORY": f"{server.shared}/repository",
            "HAOP_PLACE": f"{server.shared}/copy/data",
            "HAOP_UNWATCHED": "yes",  # the sandbox ends with haop
            "HAOP_MACHINE_MEMORY": "1",  # no larger buffers for the replay
            "HAOP_BINDIR": str(cluster.runtime.programs) if isinstance(cluster.runtime, LocalRuntime) else "",
        }
        archive = cast("Archive", cluster.project.spec.sidecars[Archive.name])
        scripts = _SandboxService(cluster, archive, service, read_only=True, sandbox=server, variables=variables)
        return _recover(scripts, offsite, lineage, progress)


def _recover(scripts: _SandboxService, offsite: SandboxStore, lineage: Lineage, progress: Progress) -> Copy:
    began, steps = time.monotonic(), dict[str, float]()
    # With a lineage and no target, nobody is asked.
    origin = Origin(scripts, offsite, cast("Operator", progress), EarlyUnpack(scripts, None))
    recovery = origin.recovery(Source(lineage=lineage.name))
    with progress.step("recover the latest state, and check it") as report:

        def say(step: str) -> None:
            steps[step] = time.monotonic()
            report(step)

        with closing(recovery.run(say, "drill")) as pieces:
            lines = [line.split() for line in b"".join(pieces).decode().splitlines()]
    damage = [f"the restored data are damaged: {each.removeprefix(_DAMAGE)}" for each in steps if _DAMAGE in each]
    if not damage and ["whole"] not in lines:
        raise HaopError("the copy was not checked")
    server, recovered = scripts.sandbox, steps[_CHECK_BEGINS]
    return Copy(
        backup=recovery.choice.backup,
        last_commit=recovery.choice.commit,
        tokens=frozenset(each[1] for each in lines if each[:1] == ["token"]),
        relations=frozenset((int(each[1]), int(each[2])) for each in lines if each[:1] == ["relation"]),
        problems=(*damage, *(f"a restore has to use an older backup: {each}" for each in recovery.warnings)),
        read_bytes=int(server.run("sh", "-c", _SIZES, server.shared)),
        restore_seconds=recovered - began,
        check_seconds=time.monotonic() - recovered,
    )


def _image(cluster: Cluster, primary: Primary) -> str:
    """Return the image that the primary runs, which has the extensions of its data."""
    if cluster.deployment.in_containers and not cluster.project.spec.hosts:
        containers = cluster.runtime.containers(primary.node)
        if found := containers.inspect(primary.node):
            return images.nearest(containers, found)
    return node_image(cluster.project.spec)


def missing_relations(before: Catalog, after: Catalog, copy: frozenset[tuple[int, int]]) -> Iterator[str]:
    """Yield a problem if the copy lacks what production had both before the commit and after the restore. Pure."""
    missing = {key for key in before.keys() & after.keys() if key not in copy}
    if names := sorted(after[key].name for key in missing if not key[1] or (key[0], 0) not in missing):
        yield f"the restored copy lacks {abridged_list(names, len(names))}"


def unlogged_tables(catalog: Catalog) -> Iterator[str]:
    """Yield what the WAL does not have of production's tables. Pure."""
    if names := sorted(each.name for each in catalog.values() if each.is_unlogged):
        yield f"the rows of unlogged tables, which no backup has: {abridged_list(names, len(names))}"
