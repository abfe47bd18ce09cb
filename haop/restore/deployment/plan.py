"""Plans a return, says what it loses, and gets the operator's consent. Changes nothing."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from haop.application.nesting import is_in
from haop.backup.files import mounts
from haop.backup.files.choice import Choice, dump_ages
from haop.backup.files.choice import moment as shown_time
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest
from haop.backup.files.replacement import Surroundings
from haop.backup.files.task import Task
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.text import abridged_list, counted, elapsed_seconds
from haop.restore import cluster as whole
from haop.restore.checks import snapshot
from haop.restore.deployment import commits, containers, destination, files, history, overview, sharing
from haop.restore.deployment.application import Application
from haop.restore.deployment.commits import Loss
from haop.restore.deployment.destination import Destination
from haop.restore.deployment.files import FileReturn
from haop.restore.outcome import Check, Remark, Verdict
from haop.restore.preflight import Preflight
from haop.restore.request import ClusterRequest, DeploymentRequest, Source
from haop.system.dialogue import Operator

_NAMES_SHOWN, _TABLES_SHOWN = 5, 20
_KEEP_DATA = Hint("haop restore deployment --keep-data", "restore")


@dataclass(frozen=True, slots=True)
class Done:
    """An earlier command has taken the application back."""

    message: str
    manifest: Manifest  # The present version; `running` has the services that the return has started.


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """All that a return does."""

    request: DeploymentRequest
    task: Task
    around: Surroundings
    destination: Destination
    present: Manifest
    files: FileReturn
    loss: Loss
    link: tuple[str, str] | None
    database: whole.Plan | None = None  # None: every row stays, or the stack has only snapshots.
    replaces_changed: bool = False  # The operator has agreed to replace the files that were changed since.

    @property
    def replaces_data(self) -> bool:
        return not self.request.keeps_data

    @property
    def key(self) -> str:
        """What a repeated command asks for, too."""
        return f"{self.destination.at:.5f} {self.request.keeps_data}"

    @property
    def summary(self) -> str:
        what = "the application" if self.replaces_data else "the application's images and folder"
        return f"{what} as of {self.destination.title}"

    @property
    def bad_images(self) -> dict[str, str]:
        """The names of the images that are taken back, by their IDs."""
        earlier = {image.id for image in self.destination.manifest.images.values()}
        later = (self.present.images[service] for service in self.present.service_versions)
        return {image.id: image.name for image in later if image.id not in earlier and not self.destination.is_way_back}

    @property
    def discards(self) -> bool:
        """Whether later work may be lost, so that --yes needs a target."""
        return self.replaces_data and not (self.loss.is_none and not self.files.differences.databases)

    def lines(self) -> list[str]:
        """Return the plan for the operator."""
        return [*self._of_versions(), *self._of_database(), *self._of_files(), *self._of_procedure()]

    def _of_versions(self) -> Iterator[str]:
        earlier, present, deployment = self.destination.manifest, self.present, self.destination.deployment
        yield f"restore {self.summary}" + (f"; that takes back {deployment.title}" if deployment else "")
        for service in containers.to_replace(earlier, present):
            if service not in earlier.service_versions:
                yield f"{service}: remove its container; its volumes stay"
            elif service in present.images and present.images[service].id != earlier.images[service].id:
                images = (overview.described(manifest.images[service]) for manifest in (earlier, present))
                yield f"{service}: run {' in place of '.join(images)}"
            else:
                yield f"{service}: create its earlier container"
        if self.link:
            yield f"let {self.link[0]} lead to {self.link[1]} again"
        elif earlier.folder != present.folder:
            yield f"run the application from {earlier.folder} again"

    def _of_database(self) -> Iterator[str]:
        loss, deployment = self.loss, self.destination.deployment
        if self.has_other_password and self.task.stack.databases:
            yield "a password has changed since; the application's role gets that of the earlier containers"
        for at in (at for at in (deployment.earlier_changes if deployment else ()) if at < self.destination.at):
            yield f"the change of the schema at {shown_time(at)} stays; to take it back too, name an earlier time"
        if not self.replaces_data:
            yield "the rows and the uploads stay as they are"
        if not self.database:
            return
        yield f"the database goes back to its {self.database.recovery.choice.reached}; the sequences keep their values"
        if loss.migration_commits:
            yield f"  the migration is undone: {counted(loss.migration_commits, 'commit')}"
        yield f"  lost: {counted(loss.commits, 'later commit')}" if loss.commits else "  no later commit is lost so far"
        tables = sorted(loss.tables.items(), key=lambda table: (-sum(table[1].values()), table[0]))
        for name, kinds in tables[:_TABLES_SHOWN]:
            counts = (f"{rows:,} {kind}" if kind.is_of_rows else kind.replace("-", " ") for kind, rows in kinds.items())
            yield f"    {name}: {', '.join(counts)}"
        if further := len(tables[_TABLES_SHOWN:]):
            yield f"    and {counted(further, 'further table')}"
        yield from (f"  further commits may be lost: {reason}" for reason in loss.unread)
        if self.database.follower:
            yield f"  the follower {self.database.follower} keeps its newer data until you rebuild it"

    def _of_files(self) -> Iterator[str]:
        manifest, sources, differing = self.destination.manifest, self.destination.sources, self.files.differences
        for mount in manifest.mounts:
            if mount.is_data and not self.replaces_data:
                continue
            source = sources.code if mount.path in self.files.comparison.mounted else sources.folder
            if mount.is_data or mount.path in self.files.comparison.of_servers:
                source = sources.data
            age = elapsed_seconds(max(0, int(self.destination.at - source.began)))
            name = "the Compose folder" if mount.name == "." else mount.name
            yield f"{name}: from the snapshot of {shown_time(source.began)}, {age} before that moment"
        for what, paths in (
            ("put back code and settings", differing.code),
            ("remove later code", differing.new_code),
            ("replace files that were changed since", differing.changed),
            ("bring back files that were deleted since", differing.deleted),
            ("replace other databases, and lose their later writes", differing.databases),
        ):
            if paths:
                yield f"{what}: {listed(manifest, paths)}"
        if keys := files.changed_keys(self.files, self.present):
            yield f"these keys of .env change: {', '.join(keys)}"
        yield from dict.fromkeys(f"  {line}" for path in differing.databases for line in dump_ages(manifest, path))
        if self.replaces_data:
            yield "uploads that are younger than their snapshot stay as they are now, also if converted or deleted"

    def _of_procedure(self) -> Iterator[str]:
        yield "take a restore point with a snapshot first; the application stops only for the swap"
        if self.discards and not self.request.target:
            yield f"to do this without a question: {overview.command(self.destination.at)} --yes"
        if self.database and self.can_keep_data:
            yield f"no table's definition has changed, so every row can stay: {_KEEP_DATA}"

    @property
    def can_keep_data(self) -> bool:
        """Whether haop has seen that the schema is that of the earlier version. It reads no other database's."""
        manifest = self.destination.manifest
        with_schema = {*manifest.sqlite_files, *(dump.folder for dump in manifest.dumps.values() if dump.snapshot)}
        is_unknown = self.loss.unread or not with_schema.isdisjoint(self.files.differences.databases)
        return not (self.loss.has_migrated or is_unknown or self.destination.is_way_back)

    @property
    def has_other_password(self) -> bool:
        return containers.has_other_password(self.destination.manifest, self.present)


def make(application: Application, request: DeploymentRequest, checks: Preflight, operator: Operator) -> Plan | Done:
    """Plan a return, unless that is done. Raises `Refused`."""
    cluster = application.cluster
    with history.opened(application, operator) as versions:
        if request.target:
            chosen: Destination | None = destination.at_target(application, versions, request.target, operator)
        else:
            chosen = destination.before_last(application, versions, operator)
    task, present, returns = versions.task, versions.present, versions.returns
    started = replace(present, running=returns.running)
    if not chosen:
        return Done(f"the last deployment is taken back already; {destination.LIST}", started)
    manifest = chosen.manifest
    _require_same_place(task, chosen, present)
    today, stack = task.latest(task.status.read()), application.stack
    around = Surroundings.of(mounts.as_deployed(stack, Layout.of(today)), task.archive, today)
    planned = Plan(
        request=request,
        task=task,
        around=around,
        destination=chosen,
        present=present,
        link=files.link_to_release(manifest),
        files=files.compare(task.repository, chosen, around, operator, only_code=request.keeps_data),
        loss=commits.loss_since(cluster, chosen.at, operator, has_migration=bool(chosen.deployment))
        if cluster
        else Loss(),
    )
    differing = planned.files.differences
    has_same_code = present.version == manifest.version and not (differing.code or differing.new_code)
    if returns.destination == planned.key and has_same_code and (request.keeps_data or not planned.loss.has_migrated):
        return Done(f"the application is back at {chosen.title} already", started)
    sharing.require_own_files(planned.files, around)
    if cluster and (planned.has_other_password or not request.keeps_data):
        sharing.require_own_database(cluster, around.stack)
    choice = Choice(chosen.sources.data, until=chosen.at)
    checks.run(Check.SNAPSHOT, lambda: () if request.keeps_data else snapshot.of_whole(choice, manifest))
    checks.run(Check.DEPLOYMENT, lambda: _kept_migration(chosen))
    if request.keeps_data:
        _check_schema(planned, checks)
    if request.keeps_data or not cluster:
        return planned
    source = Source(target=chosen.target, accept_loss=request.accept_loss)
    database = whole.plan(cluster, ClusterRequest(source=source, keeps_sequences=False), checks, operator)
    return replace(planned, database=database)


def agreed(planned: Plan, name: str, operator: Operator) -> Plan:
    """Show the plan, and return it as the operator has agreed to it. Raises `Refused`."""
    operator.announce("plan:")
    operator.tell(planned.lines())
    if operator.assumes_yes and planned.discards and not planned.request.target:
        hint = "to lose that: " + overview.command(planned.destination.at) + " --yes"
        if planned.can_keep_data:
            hint += "; to keep every row: " + _KEEP_DATA + " --yes"
        raise Refused("--yes discards later work only together with a target", hint=hint)
    is_asked = operator.can_answer and not operator.assumes_yes
    if (
        is_asked
        and planned.replaces_data
        and planned.can_keep_data
        and operator.agrees("Keep every row and upload, and take back only the images and the folder?")
    ):
        request = replace(planned.request, keeps_data=True)
        planned = replace(planned, request=request, database=None, files=planned.files.without_data())
    if changed := planned.files.differences.changed:
        question = (
            f"Replace the {counted(len(changed), 'file')} changed since? The restore point keeps the present state."
        )
        planned = replace(planned, replaces_changed=operator.allows(question))
    if planned.discards:
        operator.confirm_name("This discards what was written since that moment, until the application stops.", name)
    else:
        operator.confirm("Take the application back?")
    return replace(planned, replaces_changed=planned.replaces_changed or operator.assumes_yes)


def listed(manifest: Manifest, paths: Sequence[str]) -> str:
    """Return the first of some paths of the snapshots, and the number of the others."""
    return abridged_list([files.named(manifest, path) for path in paths[:_NAMES_SHOWN]], len(paths))


def _kept_migration(chosen: Destination) -> Iterator[Remark]:
    """Report a target that lies after the migration of `docker compose run`."""
    if (deployment := chosen.deployment) and deployment.migrated_at and deployment.migrated_at < chosen.at:
        message = f"the deployment had migrated before that target, at {shown_time(deployment.migrated_at)}"
        yield Remark(Verdict.MISSING, message, f"to take that back too: {overview.command(deployment.moments[0].at)}")


def _check_schema(planned: Plan, checks: Preflight) -> None:
    """Refuse to keep rows whose tables the earlier version does not know."""
    loss = planned.loss
    if loss.has_altered:
        hint = "to take the database back too, leave that option out"
        raise Refused("--keep-data: a table's definition has changed since the deployment", hint=hint)
    if loss.has_migrated or loss.unread:
        checks.note("tables, indexes or records of migrations may have been added since, and stay")


def _require_same_place(task: Task, chosen: Destination, present: Manifest) -> None:
    """Docker's record has names and paths, which a rename or another machine has made wrong."""
    earlier, is_own = chosen.manifest, chosen.sources.data.cluster_id == task.repository.cluster_id
    if earlier.project["name"] != task.stack.project.name or not (is_own or is_in(earlier.folder, present.folder)):
        hint = Hint("restore its parts: haop restore cluster, and haop restore file PATH --replace", "restore")
        raise Refused(f"the stack had another name or another machine at {chosen.title}", hint=hint)
