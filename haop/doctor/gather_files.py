"""Finds the application's files that would be lost with their machine. Only a follower copies any."""

from collections.abc import Mapping, Sequence

from haop.adoption.hand_over import lines_of
from haop.adoption.record import AdoptedVolume, Override, Record
from haop.docker.containers import Containers
from haop.errors import HaopError
from haop.follow.application import coverage, declared, limits, places, survey
from haop.follow.application.declared import Site
from haop.follow.application.places import Places, excluded_in, is_excluded
from haop.follow.application.survey import Found
from haop.follow.config import link_of
from haop.model.finding import Gap
from haop.project import Project

# The other mounts that cannot be copied have no files of the application: sockets, system paths, shared storage.
_WITH_FILES = {survey.UNDECLARED, survey.ANONYMOUS, survey.SINGLE_FILE, limits.HOME}


def examine(project: Project) -> tuple[str, ...] | Gap:
    """The names of the mounts, or of their excluded parts, that no other machine has."""
    try:
        if not (lines := lines_of(project)):
            return Gap("haop does not know the application", applies=False)
        link, copied = link_of(project.spec), places.copied(project)
        if project.spec.follows and not copied:
            return Gap("only the source knows the application's mounts", applies=False)
        exclude = (*link.exclude, *coverage.their_exclude(project)) if link else ()
        return uncopied(*_mounts(project, lines), copied, exclude)
    except (HaopError, OSError, UnicodeError) as problem:
        return Gap(str(problem))


def uncopied(
    found: Sequence[Found], omitted: Mapping[str, str], copied: Places | None, exclude: Sequence[str]
) -> tuple[str, ...]:
    """Pure."""
    names = []
    for place in (each for each in found if any(each.services)):  # the Compose folder is a place even if not mounted
        name = place.mount.name
        if copied and copied.includes(place.location) and not is_excluded(name, exclude):
            names += [f"{name}/{pattern}" for pattern in excluded_in(name, exclude)]
        else:
            names.append(name)
    return tuple(dict.fromkeys([*names, *(name for name, why in omitted.items() if why in _WITH_FILES)]))


def _mounts(project: Project, lines: Override) -> tuple[Sequence[Found], Mapping[str, str]]:
    # After a move to hosts, the record of the adoption and its volume belong to the old cluster.
    adoption = Record.read(project.root) or Record(
        container="",
        id="",
        taken=AdoptedVolume(volume="", mount="", before="", after=""),
        accounts=(),
        undo=(),
        override=lines,
    )
    stack, site = declared.read(lines), Site.of(lines.project)
    containers = survey.containers_of(Containers("", None), site)
    own = [each for each in containers if each["Labels"].get(survey.SERVICE) in stack.services]
    return survey.find(stack, site, limits.of(project.root, project.spec, adoption), own)
