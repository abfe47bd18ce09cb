"""Describes the deployments, with what the WAL and Docker tell about each."""

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice, zip_longest

from haop.backup.files.choice import moment as shown_time
from haop.backup.files.records import STARTS
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.model.application_report import Image
from haop.model.hint import Hint
from haop.restore.deployment import commits, history, moment
from haop.restore.deployment.application import Application
from haop.restore.deployment.commits import MIGRATION_SECONDS
from haop.restore.deployment.history import Step
from haop.restore.deployment.moment import Moment, Timing
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployment:
    """A step that the owner has made."""

    step: Step
    timing: Timing
    moments: Sequence[Moment]  # several if the moment is in doubt
    migrated_at: float | None
    earlier_changes: Sequence[float]  # of the schema, shortly before it
    is_wal_complete: bool

    @property
    def title(self) -> str:
        return f"the deployment of {shown_time(self.timing.started_at)}"

    @property
    def has_changed_schema(self) -> bool | None:
        """None if haop cannot tell."""
        return self.migrated_at is not None or (False if self.is_wal_complete and len(self.moments) == 1 else None)

    def changes(self) -> Iterator[str]:
        """Yield what it has changed."""
        before, after = self.step.before, self.step.after
        for service in sorted(self.step.services):
            if service not in before.service_versions:
                yield f"{service}: new, with {described(after.images[service])}"
            elif before.images[service].id != after.images[service].id:
                yield f"{service}: {described(before.images[service])} to {described(after.images[service])}"
            elif before.settings.get(service) != after.settings.get(service):
                yield f"{service}: other settings"
        yield from (f"{name}: removed" for name in before.service_versions if name not in after.service_versions)
        if before.folder != after.folder:
            yield f"the folder {before.folder} to {after.folder}"


def find(application: Application, count: int, progress: Progress) -> list[Deployment]:
    """Return the last deployments, the oldest first."""
    with history.opened(application, progress) as versions:
        steps = [*islice((step for step in versions.steps() if step.is_deployment), count)][::-1]
    return [examine(application, step, following, progress) for step, following in zip_longest(steps, steps[1:])]


def examine(application: Application, step: Step, following: Step | None, progress: Progress) -> Deployment:
    """Read the WAL around a step, until the version of the following one has first run."""
    starts = STARTS.read_if_intact(application.records) or ()
    timing = moment.timing(step, starts, _built_at(step))
    if not (cluster := application.cluster):  # Without WAL, a one-off container of the new image may have migrated.
        timing = moment.with_one_off(timing, ())
        first = Moment(timing.first_at, "when the new version first ran")
        return Deployment(
            step=step, timing=timing, moments=[first], migrated_at=None, earlier_changes=(), is_wal_complete=False
        )
    until = timing.started_at + MIGRATION_SECONDS
    if following:
        until = min((until, following.created_at, *moment.timing(following, starts, 0).one_offs))
    since = min((timing.started_at - MIGRATION_SECONDS, *timing.one_offs))
    with commits.read(cluster, since, until, progress) as (read, unread):
        near = [work for work in read if work.is_migration]
    timing = moment.with_one_off(timing, near)
    if timing.one_off_at:  # Only that needs the ordinary commits, of which there may be millions.
        end = min(timing.started_at, timing.one_off_at + MIGRATION_SECONDS)
        with commits.read(cluster, timing.one_off_at - MIGRATION_SECONDS, end, progress) as (read, _):
            near = sorted((*near, *(work for work in read if not work.is_migration)), key=lambda work: work.at)
    return Deployment(
        step=step,
        timing=timing,
        moments=moment.candidates(timing, near),
        migrated_at=moment.first_migration(timing, near),
        earlier_changes=[work.at for work in moment.unexplained(timing, near)],
        is_wal_complete=not unread,
    )


def command(at: float) -> str:
    """Return the command that takes the application back to a moment."""
    time = datetime.fromtimestamp(at, UTC).astimezone().isoformat(timespec="microseconds")
    return Hint(f"haop restore deployment --to-time {time}", "restore")


def described(image: Image) -> str:
    """Return an image's name with the beginning of its ID, because a tag may move."""
    return f"{image.name} ({image.id.removeprefix('sha256:')[:12]})"


def _built_at(step: Step) -> float:
    """Return when the first of the new images was built; 0 if the new code may also have come in another way."""
    before, after = step.before, step.after
    images = {after.images[service].id for service in step.services} - {image.id for image in before.images.values()}
    has_mounted_code = any(
        mount.targets and not (mount.is_data or mount.is_file) and mount.location.startswith("/")
        for mount in after.mounts
    )
    docker = Docker()
    with closing(docker.client), translate_errors("examine the new images"):
        if has_mounted_code or not all(map(docker.has_image, images)):
            return 0
        times = [docker.client.inspect_image(image).get("Created") for image in images]  # type: ignore[no-untyped-call]
    return min((max(datetime.fromisoformat(time).timestamp(), 0) if time else 0 for time in times), default=0)
