"""Findings about what the copy leaves out although the user has not chosen that."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from haop.adoption.hand_over import lines_of
from haop.docker.containers import Containers
from haop.errors import HaopError
from haop.follow import stored
from haop.follow.application import places, survey
from haop.follow.application.declared import Site
from haop.follow.application.places import Places, is_excluded, unused_entries
from haop.follow.application.survey import Survey
from haop.follow.config import TABLE
from haop.follow.findings import follow_command
from haop.model.config import reading
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.project import CONFIG, Project, relation
from haop.project.relation import Relation, Stage
from haop.system.tolerance import tolerated

NOT_COPIED = "files-not-copied"


def findings(project: Project, own: Relation) -> Iterator[Finding]:
    """For a cluster with `[follow] files`. Only a command sees them, because they need the application's folder."""
    command = f"{follow_command(own)} --files"
    if own.stage is not Stage.FOLLOWER:
        command = f"on {own.peer}: haop follow --files"
    if not (record := places.record(project.records).read()):
        message = "[follow] has files = true, but no places are chosen, so no file is copied"
        yield Finding(code="files-not-set-up", severity=Severity.WARNING, message=message, hint=command)
    elif own.stage is Stage.SOURCE and (found := survey.of(project, only_places=True)) and not found.problem:
        yield from of_places(found, record, (*found.exclude, *_their_exclude(project)), command)
    elif own.stage is Stage.FOLLOWER:
        yield from of_follower(project, own)


def of_follower(project: Project, own: Relation) -> Iterator[Finding]:
    """What the Compose files that have arrived need, and this machine lacks. A failure must not stop a promotion."""
    with tolerated("the application's volumes and images were not examined", HaopError, OSError):
        if not ((record := places.copied(project)) and (found := survey.of(project))) or found.problem:
            return
        command, exclude = f"{follow_command(own)} --files", (*found.exclude, *_their_exclude(project))
        # Only the source's containers show all the mounts that an entry of exclude may name.
        yield from (each for each in of_places(found, record, exclude, command) if each.code == NOT_COPIED)
        if missing := _missing_images(project, found):
            message = (
                f"this follower lacks images, which a promotion must pull or build: {', '.join(missing)}; "
                f"to get them while {own.peer} runs: {command}"
            )
            yield Finding(code="follower-lacks-images", severity=Severity.INFO, message=message)


def of_places(found: Survey, record: Places, exclude: Sequence[str], command: str) -> Iterator[Finding]:
    """Pure."""
    missing = [each.mount.name for each in found.places if not record.includes(each.location)]
    missing = [name for name in missing if name not in record.declined and not is_excluded(name, exclude)]
    undeclared = [name for name, why in found.omitted.items() if why == survey.UNDECLARED]
    undeclared = [name for name in undeclared if not is_excluded(name, exclude)]
    if missing or undeclared:
        declare = f"name {', '.join(undeclared)} in the Compose files or their .env; then " if undeclared else ""
        yield Finding(
            code="files-not-copied",
            severity=Severity.WARNING,
            message=f"the application mounts what the follower does not copy: {', '.join(missing + undeclared)}",
            hint=Hint(f"{declare}{command}; or add it to exclude under [follow], then: haop up", "up"),
        )
    names = [each.mount.name for each in found.places]
    if unused := unused_entries(exclude, [*names, *found.omitted]):
        message = f"exclude under [follow] has {', '.join(unused)}, which names none of the places: {', '.join(names)}"
        yield Finding(code="files-exclude-unused", severity=Severity.INFO, message=message)


def _missing_images(project: Project, found: Survey) -> list[str]:
    lines = lines_of(project)
    assert lines
    docker, names = Containers("", None), {Site.of(lines.project).named(each.name) for each in found.images}
    return sorted(name for name in names if not docker.has_image(name))


def _their_exclude(project: Project) -> list[str]:
    with suppress(ValueError, LookupError, TypeError):
        table = reading.parse(stored.read(project.records, relation.THEIRS)[CONFIG])[TABLE]
        return [str(each).rstrip("/") for each in table["exclude"]]
    return []
