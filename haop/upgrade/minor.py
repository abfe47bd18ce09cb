"""Other programs of the same major version: a rolling restart, and a rebuild of the indexes that they sort differently.

The plan comes from what the nodes run and from the collation versions in the catalogs, so a repeat does what is left.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from haop.cluster import Cluster
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.config import limits
from haop.model.config.spec import node_image
from haop.model.server import version
from haop.operations import render, restart, status, up
from haop.postgres.connection import connected
from haop.project import guard_hold
from haop.project.audit import audited
from haop.system.progress import Progress
from haop.upgrade import collations, configuration, databases, images, jobs, record
from haop.upgrade.conversion import Conversion, Target
from haop.upgrade.databases import Collation, Offer
from haop.upgrade.jobs import StepFailed
from haop.upgrade.record import Programs
from haop.upgrade.rehearsal import whole_primary

_BUILD = """SELECT current_setting('server_version_num')::int, version(), setting
    FROM pg_config WHERE name = 'BINDIR'"""


@dataclass(frozen=True, slots=True)
class Build:
    """What tells the programs of one major version apart."""

    number: int
    description: str
    bindir: str
    image: str | None  # its ID

    def __str__(self) -> str:
        return f"{version(self.number)} ({self.image[:19] if self.image else self.bindir})"


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What is left to do until every node runs the new programs, on indexes that fit them."""

    new: Cluster
    primary: str
    image: images.Image | None
    build: Build
    outdated: Mapping[str, Build]  # the nodes to restart, with what they run
    changed: Sequence[tuple[Collation, str | None]]  # collations whose indexes must be rebuilt, with their new version
    is_configured: bool  # whether haop.toml and the tag name the new programs

    @property
    def is_empty(self) -> bool:
        return self.is_configured and not (self.outdated or self.changed)

    @property
    def by_database(self) -> Mapping[str, Sequence[Collation]]:
        return {use.database: [u for u, _ in self.changed if u.database == use.database] for use, _ in self.changed}

    @property
    def indexes(self) -> list[tuple[str, str]]:
        """The database and the name of each index to rebuild."""
        return [(name, index) for name, uses in self.by_database.items() for index in collations.indexes(uses)]

    @property
    def warnings(self) -> list[str]:
        return [
            *([self.image.remark] if self.image and self.image.remark else []),
            *(
                f"the table {table} of the database {use.database} is partitioned by ranges of text: "
                "check that its rows are in the right partitions"
                for use, _ in self.changed
                for table in use.partitioned
            ),
        ]

    def document(self) -> dict[str, object] | None:
        """For `--json`."""
        changes = [
            {"database": use.database, "locale": use.locale, "from": use.recorded, "to": there}
            | {"indexes": [*use.indexes]}
            for use, there in self.changed
        ]
        steps = {"method": "rolling", "version": version(self.build.number), "image_id": self.build.image}
        return None if self.is_empty else {**steps, "restart": [*self.outdated], "collations": changes}

    def lines(self) -> Iterator[str]:
        for name, build in self.outdated.items():
            older = ", which is older" if self.build.number < build.number else ""
            yield f"{name}: from PostgreSQL {build} to {self.build}{older}"
        if not self.is_configured:
            yield f"the nodes will start with {self.image.name if self.image else self.build.bindir}"
        if standbys := [name for name in self.outdated if name != self.primary]:
            yield f"restart {', '.join(standbys)}"
        if self.primary in self.outdated:
            yield f"switch over, which stops writes for a moment; restart {self.primary} as a standby"
        for use, there in self.changed:
            change = f"{use.recorded or 'none'} to {there or 'none'}"
            yield f"the collation {use.locale} of the database {use.database} changes its version: {change}"
        for database, index in self.indexes:
            yield f"rebuild the index {index} of the database {database}"
        if self.indexes:
            yield "until its rebuild an index may miss rows or accept duplicates; during it, its table's queries wait"
            yield "to be safe from that, stop the application first"
        yield from self.warnings


def plan(cluster: Cluster, after: Programs, progress: Progress) -> Plan:
    """Get the programs, and compare them with those that run. The cluster and the image's tag do not change.

    Raises:
        Refused: the nodes could not run these programs, or a node does not stream.
        NoPrimary: the cluster is not healthy enough for a switchover.
    """
    if cluster.project.spec.hosts:
        raise Refused(limits.MINOR_UPGRADE.reason, hint=limits.MINOR_UPGRADE.instead)
    cluster.runtime.check(cluster.settings())
    new, primary = configuration.cluster_with(cluster.project, after), whole_primary(cluster)
    pending, image = record.read_minor(cluster.project), None
    with guard_hold.release(cluster.project, "upgrade"):
        if new.deployment.in_containers:  # a repeat completes the upgrade, and does not begin the next one
            name, containers = node_image(new.project.spec), cluster.runtime.containers(primary)
            if "@" in name and name == node_image(cluster.project.spec) and pending is None:
                image = images.successor(containers, name, progress)
                after = replace(after, image=image.name)
                new = configuration.cluster_with(cluster.project, after)
            else:
                image = images.newest(containers, name, progress, may_pull=pending is None)
        is_tagged = not image or image.is_tagged
        tried = new
        if image and not is_tagged:
            tried = configuration.cluster_with(cluster.project, replace(after, image=image.id))
        names = databases.names(cluster)
        uses = {node.name: collations.uses(cluster, node.name, names) for node in cluster.project.spec.nodes}
        offer = _examine(cluster, tried, primary, progress)
    there = {(each.provider, each.locale): found for each, found in offer.changed_collations}

    def new_version(use: Collation) -> str | None:
        return there.get((use.provider, use.locale), use.actual)

    build = Build(*offer.build, image.id if image else None)
    versions = {(use.database, use.oid): new_version(use) for use in uses[primary]}
    differing = {
        name: {key for use in seen if use.actual != versions.get(key := (use.database, use.oid), use.actual)}
        for name, seen in uses.items()
    }
    # Also if the catalog has the new version: a primary may have written in another order since.
    suspect = differing[primary] | (pending or set())
    found = Plan(
        new=new,
        primary=primary,
        image=image,
        build=build,
        outdated={name: runs for name in uses if (runs := _build(cluster, name)) != build or differing[name]},
        changed=[
            (use, new_version(use))
            for use in uses[primary]
            if use.recorded != new_version(use) or (use.database, use.oid) in suspect
        ],
        is_configured=is_tagged and after == configuration.current(cluster.project.spec) and pending is None,
    )
    if found.is_empty and image and image.failure:
        raise image.failure
    if found.outdated and (problem := status.blocking_finding(cluster, status.observe(cluster))):
        raise NoPrimary(f"upgrade not started: {problem.message}", hint=problem.hint)
    return found


def upgrade(found: Plan, progress: Progress) -> tuple[status.Assessment, list[str]]:
    """Restart the outdated nodes one after the other, then rebuild the indexes. Returns the state, and warnings.

    Raises:
        HaopError: a step failed; the same command goes on.
    """
    new, project = found.new, found.new.project
    render.write(project, new.stack())  # first: it refuses files that were edited
    with audited(project, "upgrade") as outcome:
        outcome.detail = f"{', '.join(found.outdated) or 'no node'} to PostgreSQL {found.build}"
        record.write_minor(project, {(use.database, use.oid) for use, _ in found.changed})
        configuration.write(project, configuration.current(project.spec))
        if found.image and not found.image.is_tagged:
            new.runtime.containers(found.primary).tag(found.image.id, found.image.name)
        new.runtime.follow_tag()
        _roll(found, progress)
        with guard_hold.release(project, "upgrade"):
            _rebuild(found, progress)
        outcome.detail += f"; rebuilt {len(found.indexes)} indexes" if found.indexes else ""
        record.write_minor(project, None)
    return status.observe(new), [*found.warnings, *databases.update_extensions(new, agreed=False)]


def _examine(old: Cluster, new: Cluster, node: str, progress: Progress) -> Offer:
    """Ask an empty, temporary cluster of the new programs. Refuses those that lack something."""
    jobs.get_programs(new, progress)
    if old.runtime.tls != new.runtime.tls:
        which = "no TLS, but the old ones have" if old.runtime.tls else "TLS, but the old ones have not"
        raise Refused(f"the new programs have {which}", hint="name a build like the old one: --bindir")
    source = databases.examine(old)
    target = Target(configuration.current(new.project.spec), by_dump=True)  # a dump needs no old programs
    trial = Conversion(old=new, new=new, node=node, source=source, target=target)
    hint = "choose programs that have what the cluster uses"
    try:
        with progress.step("examine the programs"):
            offer = trial.prepare()
    except StepFailed as error:
        raise Refused(f"the new programs do not fit; the cluster is unchanged: {error.message}", hint=hint) from error
    finally:
        trial.discard()
    if missing := offer.missing(source):
        raise Refused(f"the new programs lack {missing}", hint=hint)
    return offer


def _build(cluster: Cluster, node: str) -> Build:
    container = cluster.runtime.containers(node).inspect(node) if cluster.deployment.in_containers else None
    with connected(cluster.runtime.endpoint(node), cluster.accounts.admin) as link:
        number, description, bindir = link.execute(_BUILD).fetchall()[0]
    return Build(number, description, bindir, container["Image"] if container else None)


def _roll(found: Plan, progress: Progress) -> None:
    new = found.new
    try:
        if found.outdated:
            restart.rolling(new, progress, restart.prepare(new, progress), only=frozenset(found.outdated))
        up.up(new, progress, declarations=False)  # the guard, and the sidecars that run the nodes' programs
        _require_new_programs(found)
    except HaopError as error:
        hint = f"{error.hint}; then {record.MINOR_REMEDY}" if error.hint else record.MINOR_REMEDY
        if old := found.outdated.get(found.primary):
            key = f'[compose] image = "{old.image}"' if old.image else f'[local] bindir = "{old.bindir}"'
            hint += (
                f"; to return, first set {key} in haop.toml" if old.image or old.bindir != found.build.bindir else ""
            )
        raise HaopError(f"the upgrade is not complete: {error.message}", hint=hint) from error


def _require_new_programs(found: Plan) -> None:
    if behind := [name for name in found.outdated if _build(found.new, name) != found.build]:
        raise HaopError(f"{', '.join(behind)} did not start with PostgreSQL {found.build}")


def _rebuild(found: Plan, progress: Progress) -> None:
    failures, left = [], {(use.database, use.oid) for use, _ in found.changed}
    for database, uses in found.by_database.items():
        with progress.step(f"rebuild the indexes of {database}") as say:
            failed = collations.rebuild(found.new, database, uses, say)
        failures += failed
        if not failed:
            left = {key for key in left if key[0] != database}
            record.write_minor(found.new.project, left)
    if failures:
        raise HaopError(
            f"the nodes run PostgreSQL {found.build}, but indexes are not rebuilt: {'; '.join(failures)}",
            hint="correct that (to find duplicates, first SET enable_indexscan = off; SET enable_bitmapscan = off); "
            "then: haop upgrade",
        )
