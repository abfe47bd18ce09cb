"""Other programs of the same major version: a rolling restart, and a rebuild of the indexes that they sort differently.

The plan comes from what the nodes run and from the collation versions in the catalogs, so a repeat does what is left.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from haop.clients.docker import base_image
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster, command_lock, sessions
from haop.core.operations import desired_configuration, render, restart, status, switchover, up
from haop.core.project import config_file
from haop.core.project.audit import audited
from haop.core.runtimes.jobs import StepFailed
from haop.core.state.records import pairing
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.config.spec import node_image
from haop.model.hint import Hint
from haop.model.server import format_version
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.upgrade import collations, configuration, databases, hosts, images, jobs, records
from haop.upgrade.conversion import Conversion, Target
from haop.upgrade.databases import Collation, Offer
from haop.upgrade.records import Programs
from haop.upgrade.rehearsal import require_healthy_primary

_BUILD = """SELECT current_setting('server_version_num')::int, version(), setting
    FROM pg_config WHERE name = 'BINDIR'"""


@dataclass(frozen=True, slots=True)
class Build:
    """What tells the programs of one major version apart."""

    number: int
    description: str
    bindir: str
    image: str | None  # its ID; over hosts, that of the base image

    def __str__(self) -> str:
        return f"{format_version(self.number)} ({self.image[:19] if self.image else self.bindir})"


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What is left to do until every node runs the new programs, on indexes that fit them."""

    new: Cluster
    primary: str
    image: images.Image | None
    base: base_image.ImageHistory | None  # of that image, if the nodes run one that is built on it
    tags: Sequence[images.Tag]
    build: Build
    outdated: Mapping[str, Build]  # the nodes to restart, with what they run
    changed: Sequence[tuple[Collation, str | None]]  # collations whose indexes must be rebuilt, with their new version
    is_configured: bool  # whether haop.toml and the tags name the new programs
    losses: Sequence[str] = ()  # what the new primary lacks after the switchover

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
            *self.losses,
            *([self.image.remark] if self.image and self.image.remark else []),
            *(
                f"the table {table} of the database {use.database} is partitioned by ranges of text: "
                "check that its rows are in the right partitions"
                for use, _ in self.changed
                for table in use.partitioned
            ),
        ]

    def document(self) -> dict[str, object] | None:
        """Return the plan as `--json` prints it; None if there is nothing to do."""
        changes = [
            {"database": use.database, "locale": use.locale, "from": use.recorded, "to": there}
            | {"indexes": [*use.indexes]}
            for use, there in self.changed
        ]
        steps = {"method": "rolling", "version": format_version(self.build.number), "image_id": self.build.image}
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
            yield "until its rebuild no query uses such an index; if it is unique, INSERT and UPDATE fail in its table"
            yield "during the rebuild, its table's queries wait"
        if self.outdated and (follower := pairing.follower_of(self.new.project.records)):
            yield f"the follower {follower} keeps its programs until you run haop follow there"
        yield from self.warnings


@dataclass(frozen=True, slots=True)
class _Choice:
    """The new programs. `tried` runs them before the operator has agreed, `new` once the tags are set."""

    new: Cluster
    tried: Cluster
    image: images.Image | None = None
    base: base_image.ImageHistory | None = None
    tags: Sequence[images.Tag] = ()


def plan(cluster: Cluster, after: Programs, progress: Progress) -> Plan:
    """Get the programs, and compare them with those that run. The cluster and the tags of its images do not change.

    Raises:
        Refused: the nodes could not run these programs, a node does not stream, or a host does not answer.
        NoPrimary: the cluster is not healthy enough for a switchover.
    """
    with hosts.all_answering(cluster):
        return _plan(cluster, after, progress)


def _plan(cluster: Cluster, after: Programs, progress: Progress) -> Plan:
    if desired_configuration.needs_sql(desired_configuration.applied_project(cluster.project.root), cluster.project):
        raise Refused(
            "the folder changes the programs together with passwords, roles, databases or the durability",
            hint=Hint("name the former programs in haop.toml; haop up; then upgrade with --image or --bindir", "up"),
        )
    cluster.runtime.check(cluster.settings())
    new, primary = configuration.cluster_with(cluster.project, after), require_healthy_primary(cluster)
    pending = records.read_minor(cluster.project)
    choice = _Choice(new, new)
    with command_lock.released_for_images(cluster.project):
        if new.deployment.in_containers:  # a repeat completes the upgrade, and does not begin the next one
            choice = _choose_image(cluster, new, primary, progress, may_pull=pending is None)
        jobs.get_programs(choice.tried, progress)
    new, image, base = choice.new, choice.image, choice.base
    names = sessions.database_names(cluster)
    uses = {node.name: collations.collations_in_use(cluster, node.name, names) for node in cluster.project.spec.nodes}
    offer = _examine(cluster, choice.tried, primary, progress)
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
    is_named = configuration.current(new.project.spec) == configuration.current(cluster.project.spec)
    found = Plan(
        new=new,
        primary=primary,
        image=image,
        base=base,
        tags=choice.tags,
        build=build,
        outdated={
            name: runs for name in uses if (runs := _build(cluster, name, build, base)) != build or differing[name]
        },
        changed=[
            (use, new_version(use))
            for use in uses[primary]
            if use.recorded != new_version(use) or (use.database, use.oid) in suspect
        ],
        is_configured=is_named and not choice.tags and pending is None,
    )
    if found.is_empty and image and image.failure:
        raise image.failure
    if found.outdated and (problem := status.blocking_finding(cluster, status.observe(cluster))):
        raise NoPrimary(f"upgrade not started: {problem.message}", hint=problem.hint)
    if primary in found.outdated:
        return replace(found, losses=[f"{each.message}; {each.hint}" for each in switchover.losses(cluster)])
    return found


def upgrade(found: Plan, progress: Progress) -> tuple[status.Assessment, list[str]]:
    """Restart the outdated nodes one after the other, then rebuild the indexes. Returns the state, and warnings.

    Raises:
        HaopError: a step failed; the same command goes on.
    """
    new, project = found.new, found.new.project
    render.check(project, new.stack())
    with audited(project, "upgrade") as outcome:
        outcome.detail = f"{', '.join(found.outdated) or 'no node'} to PostgreSQL {found.build}"
        records.write_minor(project, {(use.database, use.oid) for use, _ in found.changed})
        for tag in found.tags:
            tag.machine.tag(tag.image, tag.name)
        config_file.save_edits(project)  # a repeated command takes the programs from there
        new.runtime.follow_tag()
        with _indexes_suspended(found, progress):
            _roll(found, progress)
        _rebuild(found, progress)
        outcome.detail += f"; rebuilt {len(found.indexes)} indexes" if found.indexes else ""
        records.write_minor(project, None)
    return status.observe(new), [*found.warnings, *databases.update_extensions(new, agreed=False)]


def _choose_image(old: Cluster, new: Cluster, primary: str, progress: Progress, *, may_pull: bool) -> _Choice:
    def named(image: str) -> Cluster:
        return configuration.cluster_with(old.project, replace(configuration.current(new.project.spec), image=image))

    name, over_hosts = node_image(new.project.spec), bool(new.project.spec.hosts)
    origin = hosts.image_source(old, primary, name) if over_hosts else old.runtime.containers(primary)
    platform = new.project.spec.compose.platform
    if "@" in name and name == node_image(old.project.spec) and may_pull:
        image = images.newest_for_pinned(origin, name, progress, platform)
    else:
        image = images.pull_newest(origin, name, progress, may_pull=may_pull, platform=platform)
    if over_hosts and image.id.removeprefix("sha256:").startswith(name.removeprefix("sha256:")):
        image = replace(image, name=image.own_name)
    new = new if image.name == name else named(image.name)
    tags = [] if image.is_tagged else [images.Tag(origin, image.id, image.name)]
    if not over_hosts:
        return _Choice(new, named(image.id) if tags else new, image, tags=tags)
    trial = named(image.own_name)
    # A name with a digest means the same image on all hosts, and each pulls it for its build.
    staged = () if "@" in image.name else hosts.stage(new, trial, image, origin, progress)
    return _Choice(new, trial if staged else new, image, base_image.history_of(origin, image.id), [*tags, *staged])


def _examine(old: Cluster, new: Cluster, node: str, progress: Progress) -> Offer:
    """Return the extensions and collations of the new binaries, from a temporary cluster; refuse if any are missing."""
    if old.runtime.tls != new.runtime.tls:
        which = "no TLS, but the old ones have" if old.runtime.tls else "TLS, but the old ones have not"
        raise Refused(f"the new programs have {which}", hint="name a build like the old one: --bindir")
    source = databases.examine_primary(old)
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


def _build(cluster: Cluster, node: str, new: Build, base: base_image.ImageHistory | None) -> Build:
    """Return the PostgreSQL build that a node runs.

    `base` is the history of the image of `new`, whose ID may be another on the node's host.
    """
    container = cluster.runtime.containers(node).inspect(node) if cluster.deployment.in_containers else None
    image = container["Image"] if container else None
    if image and base:
        there = cluster.runtime.containers(node)
        image = new.image if base_image.is_built_on(there, image, base) else base_image.base_of(there, image) or image
    with connected(cluster.runtime.endpoint(node), cluster.accounts.admin, answer_seconds=60) as link:
        number, description, bindir = link.execute(_BUILD).fetchall()[0]
    return Build(number, description, bindir, image)


@contextmanager
def _indexes_suspended(found: Plan, progress: Progress) -> Iterator[None]:
    """Suspend the indexes to rebuild. If the block fails before the primary has new programs, they serve again."""
    suspensions = [
        collations.suspension(found.new, database, uses)
        for database, uses in found.by_database.items()
        if collations.indexes(uses)
    ]
    try:
        for suspension in suspensions:
            with progress.step(f"take the indexes of {suspension.database} out of service"):
                databases.execute(found.new, suspension.database, *suspension.begin)
        yield
    except BaseException:
        with tolerated("indexes stay out of service until haop upgrade has ended"):
            if suspensions and _has_former_primary(found):
                for suspension in suspensions:
                    databases.execute(found.new, suspension.database, *suspension.undo)
        raise


def _has_former_primary(found: Plan) -> bool:
    """Return whether the plan's primary still is the primary, and has not been restarted with other programs."""
    primary = found.new.engine.observe().primary
    if not primary or primary.name != found.primary:
        return False
    former = found.outdated.get(found.primary, found.build)
    return _build(found.new, found.primary, found.build, found.base) == former


def _roll(found: Plan, progress: Progress) -> None:
    new = found.new
    try:
        if found.outdated:
            restart.rolling(new, progress, restart.prepare(new, progress), only=frozenset(found.outdated))
        up.up(new, progress, declarations=False)  # the guard, and the sidecars that run the nodes' programs
        _require_new_programs(found)
    except HaopError as error:
        hint = (
            Hint(f"{error.hint}; then {records.MINOR_REMEDY}", includes=[error.hint, records.MINOR_REMEDY])
            if error.hint
            else records.MINOR_REMEDY
        )
        if old := found.outdated.get(found.primary):
            key = f'[compose] image = "{old.image}"' if old.image else f'[local] bindir = "{old.bindir}"'
            hint += (
                f"; to return, first set {key} in haop.toml" if old.image or old.bindir != found.build.bindir else ""
            )
        raise HaopError(f"the upgrade is not complete: {error.message}", hint=hint) from error


def _require_new_programs(found: Plan) -> None:
    if behind := [name for name in found.outdated if _build(found.new, name, found.build, found.base) != found.build]:
        raise HaopError(f"{', '.join(behind)} did not start with PostgreSQL {found.build}")


def _rebuild(found: Plan, progress: Progress) -> None:
    failures, left = [], {(use.database, use.oid) for use, _ in found.changed}
    for database, uses in found.by_database.items():
        with progress.step(f"rebuild the indexes of {database}") as say:
            failed = collations.rebuild(found.new, database, uses, say)
        failures += failed
        if not failed:
            left = {key for key in left if key[0] != database}
            records.write_minor(found.new.project, left)
    if failures:
        raise HaopError(
            f"the nodes run PostgreSQL {found.build}, but indexes are not rebuilt: {'; '.join(failures)}",
            hint="correct that, as by deleting the duplicates; then: haop upgrade",
        )
