"""Finds the moment at which a deployment's new version began to write. Pure.

WAL does not say which container has made a commit. So the moment comes from the starts of the containers, and from
the changes of the schema. Where those leave a doubt, there are several candidates.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from haop.backup.files.records import Start
from haop.restore.deployment.commits import MIGRATION_SECONDS, PAUSE_SECONDS, Work
from haop.restore.deployment.history import Step, container_ids

_IMAGE = "com.docker.compose.image"
OWN_MIGRATION_SECONDS = 120  # after a version's start
JUST_BEFORE = 1e-6


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """What Docker has shown of a deployment."""

    previous_at: float  # when the earlier version got its containers
    started_at: float  # of the first new container; its creation if the start was not seen
    one_offs: Sequence[float] = ()  # when `docker compose run` has started a new image before that
    one_off_at: float | None = None  # the one of those that may have migrated; see `with_one_off`
    built_at: float = 0  # The new code did not exist before this time.

    @property
    def first_at(self) -> float:
        """When the new version has first run."""
        return self.one_off_at or self.started_at


@dataclass(frozen=True, slots=True)
class Moment:
    """The database keeps the commits up to this time."""

    at: float
    reason: str


def timing(step: Step, starts: Sequence[Start], built_at: float) -> Timing:
    """Return the timing of a step. Watchtower copies the labels of the old container, so those prove nothing."""
    services = step.before.service_versions.keys() & step.before.deployed_at.keys()
    previous_at = max((step.before.deployed_at[service] for service in services), default=step.earlier[0].began)
    old, new = (
        {
            image
            for details in manifest.docker.all_containers
            for image in (details["Image"], (details["Config"]["Labels"] or {}).get(_IMAGE, details["Image"]))
        }
        for manifest in (step.before, step.after)
    )
    containers = {container for service in step.services for container in container_ids(step.after, service)}
    later = [start for start in starts if start.at > previous_at]
    own = [
        start for start in later if not start.is_one_off and (start.container in containers or start.image in new - old)
    ]
    seen = min((start.at for start in own), default=step.created_at)
    # A container whose start was missed may have started before all those that were seen.
    started_at = seen if containers <= {start.container for start in own} else min(seen, step.created_at)
    # The image of a one-off container may have been built again before the deployment.
    runs = [start for start in later if start.is_one_off and start.at < started_at and start.image not in old]
    one_offs = tuple(start.at for start in runs if start.image in new or start.service in step.services)
    return Timing(previous_at=previous_at, started_at=started_at, one_offs=one_offs, built_at=0 if runs else built_at)


def with_one_off(timing: Timing, migrations: Sequence[Work]) -> Timing:
    """Choose the one-off container that a migration has followed, or else the first one shortly before the start.

    Cron may have run harmless ones for days between the pull of an image and its deployment.
    """
    for work in (work for work in migrations if work.at < timing.started_at):
        if before := [at for at in timing.one_offs if work.at - MIGRATION_SECONDS < at <= work.at]:
            return replace(timing, one_off_at=before[-1])
    recent = (at for at in timing.one_offs if at > timing.started_at - MIGRATION_SECONDS)
    return replace(timing, one_off_at=next(recent, None))


def candidates(timing: Timing, commits: Sequence[Work]) -> list[Moment]:
    """Return the moment, or several if it is in doubt. `commits` are those of the hours before and after the start."""
    start = Moment(timing.started_at, "when the new version started")
    if timing.one_off_at:
        return _of_one_off(timing.one_off_at, start, commits)
    if first_migration(timing, commits) is not None:  # This version migrates at its start.
        return [start]
    earlier = unexplained(timing, commits)
    return [*(_before(work, "before a change of the schema that may be its migration") for work in earlier), start]


def first_migration(timing: Timing, commits: Sequence[Work]) -> float | None:
    """Return when the new version first changed the schema; None if it has not."""
    return next((work.at for work in commits if work.is_migration and work.at >= timing.first_at), None)


def unexplained(timing: Timing, commits: Sequence[Work]) -> list[Work]:
    """Return the first commit of each change of the schema before the new version ran, unless it is known."""
    migrations = [work for work in commits if work.is_migration and timing.previous_at < work.at < timing.first_at]
    firsts = [*migrations[:1], *(later for work, later in pairwise(migrations) if later.at - work.at > PAUSE_SECONDS)]
    if firsts and firsts[0].at < min(timing.previous_at + OWN_MIGRATION_SECONDS, timing.first_at - PAUSE_SECONDS):
        del firsts[0]
    return [work for work in firsts if work.at > max(timing.built_at, timing.first_at - MIGRATION_SECONDS)]


def _of_one_off(one_off_at: float, start: Moment, commits: Sequence[Work]) -> list[Moment]:
    """The earlier version went on writing beside the one-off container, and writes as it did before."""
    usual = {write for work in commits if work.at < one_off_at for write in work.writes}
    meanwhile = [work for work in commits if one_off_at <= work.at < start.at]
    migration = next((work for work in meanwhile if work.is_migration), None)
    unusual = next((work for work in meanwhile if work.is_migration or not work.writes <= usual), None)
    last = _before(migration, "before the migration of docker compose run") if migration else start
    if unusual and unusual is not migration:
        return [_before(unusual, "before a commit that docker compose run may have made"), last]
    return [last]


def _before(work: Work, reason: str) -> Moment:
    return Moment(work.at - JUST_BEFORE, reason)
