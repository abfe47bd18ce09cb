"""The services that a command is changing. The guard neither starts nor promotes them, and protects the others.

A claim is a kernel lock in `guard/claims/` among the records, so it ends with its process.
"""

from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress

from haop.core.project import Project, guard_hold, locks
from haop.core.state.records.failover import CLAIM


@contextmanager
def claim(project: Project, names: Collection[str], *, cloning: bool = False) -> Iterator[None]:
    """Keep the guard from starting or promoting these services while the context is open.

    The guard's current action ends first, so observe the services only inside the context.

    If the guard cannot learn of the claim, it is held instead; but not while `cloning`, which may take hours.

    Raises:
        DeadlineExceeded: the guard's action did not end.
    """
    with ExitStack() as held:
        if names and project.spec.deployment.has_guard:
            for name in names:
                with suppress(OSError):  # a full disk
                    held.enter_context(locks.locked(project.records.parent, CLAIM.named(name).path(project), {}))
            if cloning or claimed_services(project).issuperset(names):
                guard_hold.await_action(project)
            else:
                held.enter_context(guard_hold.hold(project))
        yield


def claimed_services(project: Project) -> frozenset[str]:
    """Return the services that running commands have locked, so that the guard neither starts nor promotes them."""
    with suppress(FileNotFoundError):
        return frozenset(path.name for path in CLAIM.path(project).parent.iterdir() if locks.holder(path))
    return frozenset()


def may_stop(project: Project, name: str) -> bool:
    """Return whether this process can stop a node without the guard taking the stop for a failure.

    Always true if this process is not a command.
    """
    if not (locks.COMMAND.command(project) and guard_hold.will_act(project)):
        return True
    return bool(guard_hold.ACTING.command(project)) or name in claimed_services(project)
