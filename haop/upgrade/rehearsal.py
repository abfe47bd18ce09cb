"""The plan of a major upgrade: the checks, and the whole conversion on a clone while the cluster serves."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from shlex import quote

from haop.backup import folder
from haop.core.cluster import Cluster, command_lock, limits
from haop.core.engines.base import Upgradable
from haop.core.engines.nodes import observe_after_stall
from haop.core.operations import render, up
from haop.core.project import guard_hold, intent
from haop.core.runtimes.jobs import RestoreFailed, StepFailed, values
from haop.errors import DeadlineExceeded, HaopError, NoPrimary, Refused
from haop.model.config.endpoint import WAIT_SECONDS
from haop.model.hint import only_up, sql_for_each, tablespace_removal
from haop.model.text import elapsed_seconds, size
from haop.model.versions import VERSIONS
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until
from haop.upgrade import configuration, databases, jobs, records, stored_results
from haop.upgrade.conversion import Conversion, Target
from haop.upgrade.databases import Offer, Source
from haop.upgrade.stored_results import Dependent

# What a rehearsal lacks: the stop of the old primary and the start of the new one.
_RESTART_SECONDS, _CONTAINER_RESTART_SECONDS, _PATRONI_RESTART_SECONDS = 1.0, 3.0, 8.0
_WAL_BYTES = 2**26  # that each copy has at least
_HEADROOM = 1.1
_REJOIN_SECONDS = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What a rehearsal has found."""

    conversion: Conversion
    outage_seconds: float
    clone_seconds: float
    disk_bytes: int  # more than the cluster takes now, until `haop upgrade --finish`
    extensions: Sequence[str]  # that have another version afterwards, or after an update
    computed: Sequence[str]  # what a dump computes again
    stale: Sequence[str]  # the warnings about stored results that the operator must renew
    warnings: Sequence[str]

    @property
    def unreplicated_seconds(self) -> float:
        """The time without a standby."""
        return self.clone_seconds + _restart_seconds(self.conversion.old)

    @property
    def commits_wait(self) -> bool:
        """Whether commits wait for the first standby."""
        return self.conversion.old.project.spec.sync_strict

    def lines(self) -> Iterator[str]:
        conversion, spec = self.conversion, self.conversion.old.project.spec
        method = "pg_dumpall" if conversion.target.by_dump else "pg_upgrade --link"
        yield f"the rehearsal passed: PostgreSQL {spec.postgres} to {conversion.new.project.spec.postgres} by {method}"
        yield f"first a new clone ({size(conversion.source.bytes)}) takes {_about(self.clone_seconds)}"
        clients = f"; clients of the endpoint wait up to {WAIT_SECONDS} s" if spec.endpoint else ""
        yield f"then reads and writes stop for {_about(self.outage_seconds)}{clients}"
        if self.commits_wait:
            yield f"commits wait {_about(self.unreplicated_seconds)} longer, for the first standby (sync_strict)"
        else:
            yield f"then there is no standby and no failover for {_about(self.unreplicated_seconds)}"
        yield f"it takes {size(self.disk_bytes)} of disk: the old data are kept until haop upgrade --finish"
        yield from records.for_follower(conversion.old.project)
        if self.extensions:
            yield f"extensions with a newer version: {', '.join(self.extensions)}"
        if ctype := conversion.target.ctype:
            yield f"LC_CTYPE becomes {ctype} in the databases {', '.join(conversion.source.ascii_ctype)}"
        for dependent in conversion.stale:
            yield f"while writes are stopped, rebuild {dependent}: {dependent.why}"
        for title in self.computed:
            yield f"computed again, with the settings of the cluster and its database: {title}"
        yield from self.warnings

    def document(self) -> dict[str, object]:
        """Return the plan as `--json` prints it."""
        indexes = [dependent for dependent in self.conversion.stale if dependent.kind == "index"]
        return {
            "to": self.conversion.new.project.spec.postgres,
            "method": "dump" if self.conversion.target.by_dump else "link",
            "clone_seconds": round(self.clone_seconds, 1),
            "outage_seconds": round(self.outage_seconds, 1),
            "unreplicated_seconds": round(self.unreplicated_seconds, 1),
            "commits_wait": self.commits_wait,
            "disk_bytes": self.disk_bytes,
            "extensions": [*self.extensions],
            "indexes": [{"database": each.database, "name": each.name} for each in indexes],
            "computed": [*self.computed, *(str(other) for other in self.conversion.stale if other not in indexes)],
            "warnings": [*self.warnings],
        }


def rehearse(old: Cluster, target: Target, progress: Progress) -> Plan:
    """Convert a clone of the primary, and delete it. The guard stays active.

    Raises:
        Refused: the upgrade would fail; nothing was changed.
        NoPrimary: the cluster is not whole.
    """
    after, by_dump = target.programs, target.by_dump
    new, node = configuration.cluster_with(old.project, after), require_healthy_primary(old)
    with command_lock.released_for_images(old.project):
        if isinstance(old.engine, Upgradable):  # the nodes may run the image of an earlier haop
            old.engine.prepare_upgrade(progress)
        jobs.get_programs(new, progress)
    folder.require_mounted(old)
    up.require_startable(new)
    render.check(new.project, new.stack())  # only an emergency moves edited files away
    source = databases.examine_primary(old)
    _require_convertible(old, new, source, target)
    dependents = _dependents(old, target, progress)
    refreshed = [each for each in dependents if each.is_refreshable and not by_dump]
    conversion = Conversion(old=old, new=new, node=node, source=source, target=target, stale=refreshed)
    disk_bytes = _require_disk(conversion)
    try:
        with progress.step(f"examine PostgreSQL {after.postgres}"):
            offer = conversion.prepare()
            _require_same_contents(conversion, offer)
        clone_seconds, convert_seconds, differing = _timed(conversion, progress)
    except StepFailed as error:
        message = f"the rehearsal failed; the cluster is unchanged: {error.message}"
        raise Refused(message, hint=_remedy(conversion, error)) from error
    finally:
        conversion.discard()
    computed = stored_results.computed_again(old) if by_dump else []
    newer = ((name, version, offer.extensions[name]) for name, version in sorted(source.extensions))
    stale = [
        f"{each} keeps its old values, but {each.why}; afterwards: {each.remedy}"
        for each in dependents
        if not (each.is_refreshable or (by_dump and each.kind == "partition key of"))
    ]
    stale += [f"the restored dump has other values in {title}" for title in sorted(differing)]
    return Plan(
        conversion=conversion,
        outage_seconds=convert_seconds + _restart_seconds(old),
        clone_seconds=clone_seconds,
        disk_bytes=disk_bytes,
        extensions=[f"{name} {version} to {there}" for name, version, there in newer if version != there],
        computed=computed,
        stale=stale,
        warnings=[*stale, *_left_behind(conversion)],
    )


def refreshed_conversion(conversion: Conversion, progress: Progress) -> Conversion:
    """Return the conversion with the current primary and stale objects; the guard may have acted since the rehearsal.

    Raises:
        Refused: a node does not stream, or a command was interrupted.
    """
    old = conversion.old
    if guard_hold.will_act(old.project):
        with suppress(DeadlineExceeded):
            wait_until(lambda: _is_whole(old), deadline=_REJOIN_SECONDS, pause=0.2, waiting_for="the standbys")
    found = [] if conversion.target.by_dump else _dependents(old, conversion.target, progress)
    return replace(conversion, node=require_healthy_primary(old), stale=[each for each in found if each.is_refreshable])


def _is_whole(cluster: Cluster) -> bool:
    with suppress(HaopError):  # after the wait, `require_healthy_primary` raises it again
        return bool(require_healthy_primary(cluster))
    return False


def _dependents(old: Cluster, target: Target, progress: Progress) -> list[Dependent]:
    with progress.step("look for indexes and columns whose contents would be stale"):
        return stored_results.dependents(old, target.programs.postgres, has_other_ctype=bool(target.ctype))


def _remedy(conversion: Conversion, error: StepFailed) -> str:
    version, primary = conversion.target.programs.postgres, observe_after_stall(conversion.old.engine.observe).primary
    if not primary or primary.name != conversion.node:
        return "the primary has changed meanwhile: repeat it once haop status shows no problem"
    # A minor release may store something that only later minor releases of the next versions can restore.
    is_of_restore = isinstance(error, RestoreFailed)
    fix = f"use the newest minor release of PostgreSQL {version}" if is_of_restore else "correct that"
    return f"{fix}, then repeat it" if conversion.target.by_dump else f"{fix}; or try: {_by_dump(conversion)}"


def require_healthy_primary(cluster: Cluster) -> str:
    """Return the primary's name, after checking that every other node streams from it.

    Raises:
        NoPrimary: there is none.
        Refused: a node does not stream, or a command was interrupted.
    """
    observed = observe_after_stall(cluster.engine.observe)
    if not observed.primary:
        raise NoPrimary("an upgrade needs a running primary", hint=only_up())
    if missing := [
        node.name for node in observed.nodes if node is not observed.primary and not observed.streams(node.name)
    ]:
        raise Refused(f"an upgrade needs every node, but {', '.join(missing)} does not stream", hint="haop status")
    if begun := intent.read(cluster.project):
        raise Refused(f"interrupted: {begun.summary}", hint=begun.remedy)
    return observed.primary.name


def _timed(conversion: Conversion, progress: Progress) -> tuple[float, float, list[str]]:
    """Rehearse the clone and its conversion; return the seconds of each, and the values that a dump changes."""
    begun = SYSTEM_CLOCK.monotonic()
    with progress.step("rehearse the upgrade on a clone") as say, conversion.clone(say, final=False) as clone:
        clone.until("cloned")
        clone_seconds = SYSTEM_CLOCK.monotonic() - begun
        with conversion.convert(say, final=False) as convert:
            convert.until("waiting")
            begun = SYSTEM_CLOCK.monotonic()
            convert.until("restored" if conversion.target.by_dump else "converted")
            convert_seconds = SYSTEM_CLOCK.monotonic() - begun
            if conversion.target.by_dump:
                clone.until()  # or its failure would be awaited for ever
            return clone_seconds, convert_seconds, values(convert.until(), "differs")


def _require_convertible(old: Cluster, new: Cluster, source: Source, target: Target) -> None:
    if old.runtime.tls != new.runtime.tls:
        which = "no TLS, but the old ones have" if old.runtime.tls else "TLS, but the old ones have not"
        hint = "name a build like the old one: --bindir; or copy the data into a new cluster with pg_dump"
        raise Refused(f"the programs of PostgreSQL {new.project.spec.postgres} have {which}", hint=hint)
    if source.tablespaces:
        hint = tablespace_removal(source.tablespaces[0])
        raise Refused(f"a clone on the same disk would overwrite the tablespace {source.tablespaces[0]}", hint=hint)
    if source.invalid:
        name, quoted = source.invalid[0], source.invalid[0].replace('"', '""')
        hint = f'complete that, in haop psql --superuser: DROP DATABASE "{quoted}"'
        raise Refused(f"the database {name} is invalid: its DROP DATABASE was interrupted", hint=hint)
    if source.prepared:
        hint = "in that database: COMMIT PREPARED or ROLLBACK PREPARED"
        raise Refused(f"prepared transactions cannot be copied: {', '.join(source.prepared)}", hint=hint)
    if target.ctype and not source.ascii_ctype:
        raise Refused("--ctype: no database in UTF-8 has LC_CTYPE C", hint="omit --ctype")
    if source.closed:  # pg_dumpall would leave it out without a word
        hint = "drop it, or open it: " + sql_for_each("ALTER DATABASE {0} ALLOW_CONNECTIONS true", source.closed[:1])
        raise Refused(f"the database {source.closed[0]} allows no connections, so it cannot be copied", hint=hint)


def _require_disk(conversion: Conversion) -> int:
    """Refuse an upgrade that does not fit on the disks, and return the bytes that it needs in total.

    Each node gets a clone beside its old data; a dump is restored beside the clone.
    """
    cluster, total = conversion.old, 0
    copy = int(conversion.source.bytes * _HEADROOM) + _WAL_BYTES
    disks = {node.name: cluster.runtime.disk(node.name) for node in cluster.project.spec.nodes}
    for nodes, disk in limits.distinct_disks(cluster.project.spec, disks):
        needed = copy * max(len(nodes), 2 if conversion.target.by_dump and conversion.node in nodes else 1)
        if disk.size_bytes and disk.free_bytes < needed:
            raise Refused(
                f"the upgrade needs {size(needed)} on the disk of {', '.join(nodes)}; {size(disk.free_bytes)} are free",
                hint="free disk space, or enlarge the disk",
            )
        total += needed
    return total


def _require_same_contents(conversion: Conversion, offer: Offer) -> None:
    """Refuse programs that lack an extension or a collation, or for which the indexes are sorted wrongly."""
    version = conversion.new.project.spec.postgres
    if missing := offer.missing(conversion.source):
        option = "name an image that has it: --image" if conversion.old.deployment.in_containers else "install it"
        raise Refused(f"PostgreSQL {version} lacks {missing}", hint=f"{option}; or drop it")
    if offer.changed_collations and not conversion.target.by_dump:
        collation, there = offer.changed_collations[0]
        raise Refused(
            f"the collation {collation.locale} of the database {collation.database} changes its version from "
            f"{collation.actual or 'none'} to {there or 'none'}: indexes on text would be wrong",
            hint=f"choose programs on the same system as the old ones; or: {_by_dump(conversion)}",
        )


def _left_behind(conversion: Conversion) -> Iterator[str]:
    spec = conversion.old.project.spec
    own = {*(node.slot for node in spec.nodes), *spec.sidecar_slots}
    for slot in (slot for slot in conversion.source.slots if slot not in own):
        yield f"the replication slot {slot} is not carried over: its reader must begin again"
    if isinstance(conversion.old.engine, Upgradable) and conversion.source.unlogged:
        # Patroni starts each server in recovery, which resets them.
        names = ", ".join(conversion.source.unlogged)
        yield f"as at every start under Patroni, unlogged tables are emptied and their sequences begin again: {names}"
    if conversion.target.by_dump or not VERSIONS[spec.postgres].keeps_subscriptions:
        for name in conversion.source.subscriptions:
            yield f"the subscription {name} is disabled afterwards, and has lost its position and its tables' state"


def _restart_seconds(cluster: Cluster) -> float:
    if isinstance(cluster.engine, Upgradable):
        return _PATRONI_RESTART_SECONDS
    return _CONTAINER_RESTART_SECONDS if cluster.deployment.in_containers else _RESTART_SECONDS


def _about(seconds: float) -> str:
    return f"about {elapsed_seconds(max(1, round(seconds)))}"


def _by_dump(conversion: Conversion) -> str:
    after = conversion.target.programs
    programs = f"--image {quote(after.image)}" if after.image else ""
    programs += (
        f"--bindir {quote(after.bindir)}" if after.bindir and not conversion.old.deployment.in_containers else ""
    )
    return f"haop upgrade --to {after.postgres} --by-dump {programs}".strip()
