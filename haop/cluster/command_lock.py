"""The locks of a command that changes a cluster. It gives them up while it asks: the answer may never come."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import TypeVar

from haop.engines.base import Engine
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.model.server import Role
from haop.project import CONFIG, ENV, Event, Project, guard_hold, locks, relation
from haop.project.relation import Stage

T = TypeVar("T")
# The first words of the events that outdate no plan. What the guard does shows in the roles.
_HARMLESS = {"acknowledge", "backup", "copy", "guard", "promotion", "restore-point"}


@dataclass(frozen=True, slots=True)
class _Basis:
    """What the plan of a command rests on."""

    roles: dict[str, tuple[Role, int]]  # of the nodes that answer; with the timeline of a primary
    stage: Stage | None
    last_command: Event | None
    files: dict[str, bytes] = field(repr=False)


@dataclass(slots=True, eq=False)
class _Locks:
    project: Project
    engine: Engine | None
    command: str
    holds_guard: bool
    opened: ExitStack = field(default_factory=ExitStack)

    def take(self) -> None:
        self.opened.enter_context(locks.held(self.project, self.command))
        try:
            if self.holds_guard:
                self.opened.enter_context(guard_hold.hold_until_primary(self.project))
            else:
                guard_hold.await_action(self.project)  # a plan made during a failover would be outdated at once
        except DeadlineExceeded as error:
            raise Refused(error.message, hint=error.hint) from error
        if self.engine:
            self.opened.enter_context(self.engine.cluster_lock(self.command))

    def release(self) -> None:
        self.holds_guard = self.holds_guard and bool(guard_hold.ACTING.command(self.project))
        self.opened.close()


_held: list[_Locks] = []


@contextmanager
def held(project: Project, engine: Engine | None, command: str, *, replacing: bool = False) -> Iterator[None]:
    """No other command changes the cluster while the context is open; with an engine, none of another machine either.

    The guard stays active. It is held only until there is a primary: if the command is `replacing` the data of nodes
    that do not run, or if another machine takes the writes.

    Raises:
        Refused: another command is running, or the guard's action does not end.
    """
    takes_writes = not project.spec.follows and relation.stage_of(project.records) in {None, Stage.SOURCE}
    own = _Locks(project, engine, command, holds_guard=replacing or not takes_writes)
    _held.append(own)
    try:
        with own.opened:
            own.take()
            yield
    finally:
        _held.remove(own)


def ask(question: Callable[[], T]) -> T:
    """Do without all these locks until the question is answered. After a no, other roles do not matter.

    Raises:
        Refused: another command is running by then, or the question was about a state that has changed.
    """
    before = [_basis(each) for each in _held]
    for each in reversed(_held):
        each.release()
    answer = question()
    for each, basis in zip(_held, before, strict=True):
        each.take()
        present = _basis(each)
        if change := _change(basis, present if answer else replace(present, roles=basis.roles)):
            raise Refused(
                f"{change} while this question was open, so its plan was not carried out",
                hint="see the cluster: haop status; for a new plan, repeat the command",
            )
    return answer


def _basis(own: _Locks) -> _Basis:
    project, roles, files = own.project, {}, {}
    if own.engine:
        with suppress(HaopError):  # a command that needs the nodes reports that itself
            for node in own.engine.observe().reachable:
                roles[node.name] = node.server.role, node.server.timeline if node.server.role is Role.PRIMARY else 0
    for name in (CONFIG, ENV):
        with suppress(OSError):
            files[name] = (project.source / name).read_bytes()
    commands = (event for event in project.newest_events() if event.action.partition(" ")[0] not in _HARMLESS)
    return _Basis(roles, relation.stage_of(project.records), next(commands, None), files)


def _change(before: _Basis, after: _Basis) -> str | None:
    if after.last_command != before.last_command:
        return "another command has changed the cluster"
    if after.stage != before.stage:
        return "the relation to the other machine has changed"
    if nodes := sorted({name for name, _ in before.roles.items() ^ after.roles.items()}):
        return f"the state of {' and '.join(nodes)} has changed"
    if edited := sorted({name for name, _ in before.files.items() ^ after.files.items()}):
        return f"{edited[0]} was edited"
    return None
