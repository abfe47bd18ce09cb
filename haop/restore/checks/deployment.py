"""Does a deployment lie near the target, so that today's application may not fit the restored data?

One after the target expects other data. One shortly before it may have made the very change that the restore undoes,
because an application migrates only after its container has been created.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from haop.backup.files.choice import Choice, moment
from haop.backup.files.manifest import Manifest
from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.model.application_report import Image
from haop.model.text import elapsed_seconds, plural
from haop.restore import compose_service
from haop.restore.checks import versions
from haop.restore.checks.versions import History, Update, Version
from haop.restore.outcome import Remark, Verdict
from haop.system.progress import Progress

_MIGRATION_SECONDS = 3600  # after an update, in which a change is probably its migration
_NOTED_SECONDS = 24 * 3600  # and in which it may still be
_WAY_BACK = "take the images, the files and the database back together: haop restore deployment"
_REPEATS = "if it has made the change that this restore undoes, its next start makes it again"


def of_cluster(cluster: Cluster, recovery: Recovery, progress: Progress) -> Iterator[Remark]:
    """Name the deployments near the target of a whole restore, and the way to the earlier application."""
    if not ((at := _crossing_time(recovery)) and (database := compose_service.of(cluster.project))):
        return
    present = versions.present(cluster, database)
    protected_at = min(backup.ended for backup in recovery.repository.backups).timestamp()
    with versions.snapshots(cluster, at, progress) as history:
        yield from remarks(present, history, at=at, protected_at=protected_at)


def of_rows(cluster: Cluster, recovery: Recovery) -> Iterator[Remark]:
    """Note a deployment since the target of an undo or of a table's restore, which leave all other data as they are."""
    if not ((at := _crossing_time(recovery)) and (database := compose_service.of(cluster.project))):
        return
    if later := [version for version in versions.present(cluster, database) if (version.created_at or 0) > at]:
        message = f"{_deployment(later, 'created again')}; if that was a new version, it may expect other rows"
        yield Remark(Verdict.NOTE, message, "to take a deployment back as a whole: haop restore deployment")


def of_snapshot(chosen: Choice) -> Iterator[Remark]:
    """Report a lost machine's application that is newer than its database."""
    if chosen.is_late:
        yield Remark(Verdict.MISSING, "the files and the images are newer than the database")


def of_machine(chosen: Choice, manifest: Manifest, history: History) -> Iterator[Remark]:
    """Name the updates shortly before a lost machine's target. Their images are those that come back."""
    if chosen.is_late:
        return
    # Only the WAL has the time of an LSN, and the snapshot precedes it. A restore point's own snapshot follows it.
    at = chosen.snapshot.ended if chosen.until is None else max(chosen.until, chosen.snapshot.began)
    for service in sorted(manifest.images.keys() - {manifest.database}):
        created_at = manifest.deployed_at.get(service)
        version = Version(service=service, image=manifest.images[service], created_at=created_at)
        if update := versions.last_update(version, history, since=at - _MIGRATION_SECONDS, until=at):
            yield _of_update(update, version, at, is_time_known=chosen.until is not None)


def remarks(present: Sequence[Version], history: History, *, at: float, protected_at: float) -> Iterator[Remark]:
    """Yield what the present versions mean for a target `at`. The oldest backup has ended at `protected_at`."""
    later, unexplained = [], []
    for version in present:
        update = versions.last_update(version, history, since=at - _NOTED_SECONDS, until=at)
        created_at = version.created_at
        if update:
            yield _of_update(update, version, at)
            if update.earlier and update.earlier.id == version.image.id:  # the owner has taken the update back
                continue
        if created_at is None or created_at > at:
            later.append(version)
        elif (
            created_at > max(at - _MIGRATION_SECONDS, protected_at)
            and (version.has_replaced or version.image_arrived_at > protected_at)  # else it may be the first version
            and not history.at(created_at)
        ):
            unexplained.append(version)
    if later:
        yield from _of_later(later, history.at(at), at)
    if unexplained:
        yield _of_unknown_version(_deployment(unexplained, "created again", "shortly before"), unexplained)
    yield from (_of_next_image(version.next_image, version, at) for version in present if version.next_image)


def _of_next_image(image: Image, version: Version, at: float) -> Remark:
    """Return the remark about an image that waits. `docker compose run --rm` may have migrated with it, unseen."""
    is_old = 0 < version.next_image_tagged_at < at - _NOTED_SECONDS
    return Remark(
        Verdict.NOTE if is_old else Verdict.UNKNOWN,
        f"the next docker compose up gives {version.service} another image, {_pinned(image)}; {_REPEATS}; "
        f"the earlier image is {_pinned(version.image)}",
        f"if you have migrated with it, and that was the mistake, give {version.service} the earlier or a corrected "
        f"image before the next docker compose up or run; once it is deployed, {_WAY_BACK}",
    )


def _of_update(update: Update, version: Version, at: float, *, is_time_known: bool = True) -> Remark:
    """Return the remark about an update before the target. It is a danger while the service has that image."""
    distance = elapsed_seconds(int(at - update.at)) + ("" if is_time_known else " or more")
    when = f"at {moment(update.at)}, {distance} before the target"
    subject = f"{version.service} got the image {_pinned(update.image)} {when}"
    if version.image.id != update.image.id:
        return Remark(Verdict.NOTE, f"{subject}, and has {_pinned(version.image)} now")
    if not update.earlier:
        return Remark(Verdict.NOTE, f"{subject}, as a new service; {_REPEATS}")
    return Remark(
        Verdict.MISSING if at - update.at <= _MIGRATION_SECONDS else Verdict.NOTE,
        f"{subject}; {_REPEATS}; the earlier image is {_pinned(update.earlier)}",
        f"if the update was the mistake, {_WAY_BACK}; for an earlier one, see: haop backup deployments",
    )


def _of_later(later: Sequence[Version], earlier: Manifest | None, at: float) -> Iterator[Remark]:
    """Yield the remark about services whose container is younger than the target, or gone."""
    if earlier and (changed := [version for version in later if versions.is_deployed_since(earlier, version)]):
        names, time = [version.service for version in changed], datetime.fromtimestamp(at).astimezone().isoformat()
        if any(version.created_at for version in changed):
            what = _deployment(changed, "deployed")
        else:
            what = f"{', '.join(names)} got another image after the target"
        message = f"{what}, and may not fit the restored database, or repeat its migration ({_images(changed)})"
        if images := [f"{name}: {_pinned(earlier.images[name])}" for name in names if name in earlier.images]:
            message += f"; the earlier images are {', '.join(images)}"
        yield Remark(
            Verdict.MISSING,
            message,
            f"if its migrations were right, run them again; otherwise {_WAY_BACK} --to-time {time}",
        )
    elif not (earlier and earlier.configurations) and (created := [version for version in later if version.created_at]):
        yield _of_unknown_version(_deployment(created, "created again"), created)


def _of_unknown_version(deployment: str, deployed: Sequence[Version]) -> Remark:
    return Remark(
        Verdict.UNKNOWN,
        f"{deployment}, and no snapshot tells whether that was a new version; the images are {_images(deployed)}",
        "if it was, and its migration was the mistake, deploy the earlier or a corrected image before it starts again; "
        "otherwise run its migrations again; with snapshots, haop restore deployment takes all of it back",
    )


def _crossing_time(recovery: Recovery) -> float | None:
    """Return the time of the target; None if nothing was committed after it, so that any version fits as today."""
    found = recovery.choice
    time = recovery.route.time or found.commit or found.backup.ended
    return None if found.open_ended else time.timestamp()


def _deployment(deployed: Sequence[Version], verb: str, when: str = "after") -> str:
    subject = f"{', '.join(version.service for version in deployed)} {plural(len(deployed), 'was', 'were')}"
    return f"{subject} {verb} at {moment(max(version.created_at or 0 for version in deployed))}, {when} the target"


def _images(deployed: Sequence[Version]) -> str:
    return ", ".join(f"{version.service}: {_pinned(version.image)}" for version in deployed)


def _pinned(image: Image) -> str:
    return image.published[0] if image.published else f"{image.name} ({image.id.removeprefix('sha256:')[:12]})"
