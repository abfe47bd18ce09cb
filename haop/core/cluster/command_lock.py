"""The locks of a command that changes a cluster. It gives them up while it asks: the answer may never come."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime

from haop.core.engines.base import Distributed, Engine, LockNeeds
from haop.core.project import CONFIG, ENV, Event, Project, audit, guard_hold, locks, migration
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Stage
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.model.server import Role

# The first words of the events that outdate no plan. What the guard or Patroni does shows in the roles.
_HARMLESS = {"acknowledge", "backup", "copy", "guard", "promotion", "restore-point"}


@dataclass(frozen=True, slots=True)
class _Basis:
    """What the plan of a command rests on."""

    roles: dict[str, tuple[Role, int]]  # of the nodes that answer; with the timeline of a primary
    stage: Stage | None
    last_command: Event | None
    commands_of_others: set[tuple[datetime, str]] | None  # all, because their clocks differ; None without etcd
    files: dict[str, bytes] = field(repr=False)


@dataclass(slots=True, eq=False)
class _Locks:
    project: Project
    engine: Engine | None
    command: str
    needs: LockNeeds
    holds_guard: bool
    opened: ExitStack = field(default_factory=ExitStack)

    def take(self) -> None:
        self.opened.enter_context(locks.hold_project(self.project, self.command))
        if self.project.records == self.project.dot_haop:
            migration.move_records(self.project)  # removes the links to a lost machine's state directory
        try:
            if self.holds_guard:
                self.opened.enter_context(guard_hold.hold_until_primary(self.project))
            else:
                guard_hold.await_action(self.project)  # a plan made during a failover would be outdated at once
        except DeadlineExceeded as error:
            raise Refused(error.message, hint=error.hint) from error
        if isinstance(self.engine, Distributed):
            self.opened.enter_context(self.engine.cluster_lock(self.command, self.needs))

    def release(self) -> None:
        self.holds_guard = self.holds_guard and bool(guard_hold.ACTING.command(self.project))
        self.opened.close()


_held: list[_Locks] = []


@contextmanager
def held(
    project: Project, engine: Engine | None, command: str, *, replacing: bool = False, needs: LockNeeds = "needs etcd"
) -> Iterator[None]:
    """Hold the locks that keep other commands from changing the cluster while the context is open.

    With a `Distributed` engine, they also exclude the commands of other machines.

    The guard stays active. It is held only until there is a primary: if the command is `replacing` the data of nodes
    that do not run, or if another machine takes the writes.

    Raises:
        Refused: another command is running, or the guard's action does not end.
    """
    takes_writes = not project.spec.follows and pairing.stage_of(project.records) in {None, Stage.SOURCE}
    own = _Locks(project, engine, command, needs, holds_guard=replacing or not takes_writes)
    _held.append(own)
    try:
        with own.opened:
            own.take()
            yield
    finally:
        _held.remove(own)


def ask[T](question: Callable[[], T]) -> T:
    """Release the command's locks, ask the question, take the locks again, and return the answer.

    After a no, changed roles of the nodes do not matter.

    Raises:
        Refused: another command is running by then, or the question was about a state that has changed.
    """
    before = _release()
    answer = question()
    _take_again(before, "this question was open, so its plan was not carried out", with_roles=bool(answer))
    return answer


@contextmanager
def released_for_images(project: Project, *, with_roles: bool = True) -> Iterator[None]:
    """Release the command's locks while images are pulled or built over several hosts.

    An operator cannot end a command on another's machine.
    """
    if not project.spec.hosts:
        yield
        return
    before = _release()
    yield
    _take_again(before, "images were pulled or built, so this command did not go on", with_roles=with_roles)


def _release() -> list[_Basis]:
    before = [_basis(each) for each in _held]
    for each in reversed(_held):
        each.release()
    return before


def _take_again(before: list[_Basis], meanwhile: str, *, with_roles: bool) -> None:
    for each, basis in zip(_held, before, strict=True):
        each.take()
        present = _basis(each)
        if change := _change(basis, present if with_roles else replace(present, roles=basis.roles)):
            raise Refused(
                f"{change} while {meanwhile}", hint="see the cluster: haop status; for a new plan, repeat the command"
            )


def _basis(own: _Locks) -> _Basis:
    project, roles, files = own.project, {}, {}
    if own.engine:
        with suppress(HaopError):  # a command that needs the nodes reports that itself
            for node in own.engine.observe().reachable:
                roles[node.name] = node.server.role, node.server.timeline if node.server.role is Role.PRIMARY else 0
    for name in (CONFIG, ENV):
        with suppress(OSError):
            files[name] = (project.source / name).read_bytes()
    others = None
    with suppress(ConnectionFailed):  # without etcd there is no lock either
        others = {(event.at, event.action) for event in audit.remote_events(project) if _outdates_plans(event)}
    last = next(filter(_outdates_plans, project.newest_events()), None)
    return _Basis(roles, pairing.stage_of(project.records), last, others, files)


def _outdates_plans(event: Event) -> bool:
    return event.actor != "patroni" and event.action.partition(" ")[0] not in _HARMLESS


def _change(before: _Basis, after: _Basis) -> str | None:
    known, present = before.commands_of_others, after.commands_of_others
    if after.last_command != before.last_command or (known is not None and present and present - known):
        return "another command has changed the cluster"
    if after.stage != before.stage:
        return "the pairing with the other machine has changed"
    if nodes := sorted({name for name, _ in before.roles.items() ^ after.roles.items()}):
        return f"the state of {' and '.join(nodes)} has changed"
    if edited := sorted({name for name, _ in before.files.items() ^ after.files.items()}):
        return f"{edited[0]} was edited"
    return None
