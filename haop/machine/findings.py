"""The findings of a machine as a whole, and whether its one recovery file brings it back."""

import shlex
from collections.abc import Iterator, Mapping
from dataclasses import replace

from haop.machine import index, members
from haop.machine.discovery import Engine
from haop.machine.records import HOME, INDEXED, MOVE, Indexed, Machine, Member, Obstacle, Step
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, in_folder, only_up
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict

_NOTICE_SECONDS = 3600
_ALL = "haop protect --all"
_UP = Hint("haop up --all", "up")
_DRILL = Hint("haop drill restore --offsite --all", "drill")


def of_machine(machine: Machine, engine: Engine, now: float) -> Iterator[Finding]:
    """Yield what is wrong beyond the backups of single stacks. The node of a finding is its stack."""
    if MOVE.exists(HOME):
        yield stopped_for_move()
        return
    for project in members.unprotected(machine, engine):
        name, obstacle = project.removeprefix("/"), obstacle_of(project, machine, engine)
        if obstacle:
            yield _warning(
                name,
                code="stack-unprotected",
                message=f"{name} is not protected: {obstacle.message}",
                hint=obstacle.hint,
            )
        else:
            message = f"{name} is not protected yet, and joins by itself once it has run for an hour"
            yield replace(
                _warning(name, code="stack-waiting", message=message, hint=f"to protect it now: {_ALL}"),
                severity=Severity.INFO,
            )
    for member in machine.members.values():
        yield from _of_member(member, machine, engine, now)
    if (indexed := INDEXED.read(HOME) or Indexed()).problem and machine.store:
        hint = "if this machine is not production: haop protect --all --undo" if indexed.is_superseded else _UP
        yield _warning(
            None, code="machine-index", message=f"the store lacks this machine's index: {indexed.problem}", hint=hint
        )


def obstacle_of(project: str, machine: Machine, engine: Engine) -> Obstacle | None:
    """Return why a stack does not join by itself; None if it will."""
    skip = f"to leave it out: {_ALL} --skip {shlex.quote(project.removeprefix('/'))}"
    if project in engine.swarm_services:
        return Obstacle("it is a service of Swarm, whose containers haop cannot create again", skip)
    if project in machine.obstacles:
        return machine.obstacles[project]
    if any(member.project == project and member.step is not Step.FILES for member in machine.members.values()):
        return Obstacle("its project was removed", f"to protect it again: {_ALL}; {skip}")
    return None


def stopped_for_move() -> Finding:
    """Return the finding of a machine after `haop backup --all --stop-applications`."""
    message = "the applications and their backups are stopped for a move"
    return _warning(
        None,
        code="machine-stopped",
        message=message,
        hint=Hint("unless the new server has taken over, this runs them here again: haop up --all", "up"),
    )


def guard_absent() -> Finding:
    """Return the finding of a machine whose guard does not run."""
    message = "the machine's guard does not run, so the stacks without PostgreSQL get no snapshots"
    return Finding(code="guard-absent", severity=Severity.ERROR, message=message, hint=_UP)


def verdict(
    machine: Machine, findings: list[Finding], of_stacks: Mapping[str, OffsiteVerdict | None]
) -> OffsiteVerdict:
    """Return "proved" only if nothing is wrong, the store has the index, and a drill has restored each stack."""
    if obstacle := next(_obstacles(machine, findings, of_stacks), None):
        return OffsiteVerdict(answer=OffsiteAnswer.NO, why=obstacle[0], next_step=obstacle[1])
    proved = {name: stack.proved_at for name, stack in of_stacks.items() if stack and stack.proved_at}
    times, unproved = [*proved.values()], [member.name for member in machine.active if member.name not in proved]
    if unproved:
        why = f"no drill has restored {', '.join(unproved)}"
        return OffsiteVerdict(answer=OffsiteAnswer.NOT_YET_PROVED, why=why, next_step=_DRILL)
    if (INDEXED.read(HOME) or Indexed()).digest != index.digest(machine) or not times:
        return OffsiteVerdict(answer=OffsiteAnswer.NOT_YET_PROVED, why="the index is being stored", next_step=_UP)
    return OffsiteVerdict(answer=OffsiteAnswer.PROVED, proved_at=min(times))


def _obstacles(
    machine: Machine, findings: list[Finding], of_stacks: Mapping[str, OffsiteVerdict | None]
) -> Iterator[tuple[str, str | None]]:
    """Yield each reason why the machine would not come back whole, with the next step."""
    if not machine.store:
        yield "the machine has no offsite store", f"{_ALL} --offsite s3://BUCKET/PREFIX"
    yield from ((finding.message, finding.hint) for finding in findings if is_gap(finding))
    if index.recovery_variables() != machine.store:
        yield "the recovery file is missing or outdated", _UP
    for member in machine.active:
        if not (of_stack := of_stacks.get(member.name)):
            yield f"{member.name} has no offsite store, or does not answer", _ALL
        elif of_stack.answer is OffsiteAnswer.NO:
            yield f"{member.name}: {of_stack.why}", f"haop -C {shlex.quote(member.command_folder)} status"


def without_files(member: Member, engine: Engine) -> Iterator[Finding]:
    """Yield the finding of a stack of which only the database would come back."""
    projects = engine.projects_of(member.project)
    if member.root and projects and all(project.lacks_files for project in projects):
        hint = (
            f"haop -C {shlex.quote(member.root)} protect --backup-files; or leave it out: {_ALL} --skip {member.name}"
        )
        yield _warning(
            member.name, code="stack-unprotected", message=f"only the database of {member.name} is backed up", hint=hint
        )


def is_gap(finding: Finding) -> bool:
    """Return whether a finding of `of_machine` means that a lost machine may lack something."""
    return finding.severity is not Severity.INFO or finding.code == "stack-waiting"


def _of_member(member: Member, machine: Machine, engine: Engine, now: float) -> Iterator[Finding]:
    name = member.name
    if member.is_awaited:
        hint = Hint("repeat haop restore machine with the recovery file and --production", "restore")
        yield _warning(
            name, code="stack-unprotected", message=f"{name} has not come back from the store yet", hint=hint
        )
    if not member.is_active:
        return
    if 0 <= now - member.joined_at < _NOTICE_SECONDS:
        step = f"nothing to do; to leave it out: {_ALL} --skip {shlex.quote(name)}"
        message = f"the new stack {name} has joined the backups, and the recovery file stays valid"
        yield Finding(code="stack-joined", severity=Severity.INFO, node=name, message=message, hint=step)
    if machine.store and not member.store:
        yield _warning(name, code="stack-unprotected", message=f"{name} has no offsite store", hint=_ALL)
    yield from without_files(member, engine)
    if any(project.id == member.id and not project.has_guard for project in engine.projects):
        step = in_folder(only_up(), member.root)
        yield _warning(
            name,
            code="stack-unprotected",
            message=f"the guard of {name} does not run, so it sends no alerts",
            hint=step,
        )


def _warning(stack: str | None, *, code: str, message: str, hint: str) -> Finding:
    return Finding(code=code, severity=Severity.WARNING, node=stack, message=message, hint=hint)
