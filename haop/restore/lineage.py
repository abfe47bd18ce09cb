"""Chooses the lineage to restore: the backups and WAL of one of the clusters that have written to the backups."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from haop.backup.previous_version import copy_command
from haop.backup.repository import Lineage, Repository
from haop.errors import Refused
from haop.system.dialogue import Operator

_TIMELINE = "timeline-"


def choose(
    found: Sequence[Lineage],
    name: str | None,
    operator: Operator,
    *,
    candidates: Sequence[Lineage],
    describe: Callable[[Sequence[Lineage]], Sequence[Lineage]] = list,
) -> Lineage:
    """Return the lineage of that name; without a name the only candidate, or else the operator's choice.

    Args:
        found: all lineages, the original one first.
        name: of a lineage, or of a timeline of the original one.
        operator: is asked.
        candidates: those that may be production's.
        describe: adds what helps the operator to choose between the candidates.

    Raises:
        Refused: there is no such lineage, or the operator cannot be asked.
    """
    if name:
        return _named(found, name)
    return ask(describe(candidates), operator) if len(candidates) > 1 else candidates[0]


def ask(lineages: Sequence[Lineage], operator: Operator) -> Lineage:
    """Ask which lineage to restore; refuse with --yes.

    There is no default: the last commit may be production's, or a stray write on a machine that has returned.
    """
    operator.caution(f"{len(lineages)} clusters have written to these backups:")
    for lineage in lineages:
        operator.remark(f"  {lineage}")
    operator.remark("choose the one that the application used: the latest commit may be a stray write on another")
    by_name = {lineage.name: lineage for lineage in lineages}
    if operator.assumes_yes or not operator.can_answer:
        raise Refused(
            "which backup history is to be restored?",
            hint=f"repeat the command with --line {' or --line '.join(by_name)}",
        )
    typed = operator.prompt("Restore which backup history")
    if typed not in by_name:
        raise Refused(
            f"there is no backup history {typed!r}; nothing was changed", hint=f"backup histories: {', '.join(by_name)}"
        )
    return by_name[typed]


def later_provisional(found: Sequence[Lineage], chosen: Lineage, *, is_in_store: bool) -> Iterator[str]:
    """Yield a warning for each provisional lineage with a backup from after the end of the chosen one."""
    _, end = chosen.repository.last_segment
    for lineage in found:
        content = lineage.repository
        if lineage is chosen or not content.provisional or content.ended or not content.backups:
            continue
        if not end or (content.last_segment[1] or end) >= end:
            how = f"add --line {lineage.name}" if is_in_store else copy_command(lineage, offsite=False)
            where = f"which are in the backup history {lineage}"
            yield f"the container has had other data since, {where}. To restore those: {how}"


def name_of_timeline(timeline: int) -> str:
    """Return the name with which an operator chooses a timeline of the original lineage."""
    return f"{_TIMELINE}{timeline}"


def up_to_timeline(content: Repository, timeline: int) -> Repository:
    """Return the repository without the timelines after `timeline`."""
    restores = tuple(each for each in content.restores if each.left < timeline)
    return replace(content, timeline=timeline, restores=restores, health=replace(content.health, received=None))


def _named(found: Sequence[Lineage], name: str) -> Lineage:
    original, number = found[0], name.removeprefix(_TIMELINE)
    if number.isdecimal() and int(number) in {1, *original.repository.histories}:
        return replace(original, repository=up_to_timeline(original.repository, int(number)))
    if not (lineage := next((each for each in found if each.name == name), None)):
        raise Refused(f"there is no backup history '{name}'", hint=". ".join(map(str, found)))
    return lineage
