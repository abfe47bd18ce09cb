"""A command that has stopped the database and then fails starts it again, or says that it is down.

Whether it is down is observed after the error. The start does what an operator would be told to do after a kill at that
point, once and with the same checks, so it cannot make a second primary. The result becomes a note of the error, which
is the command's last line.
"""

from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar

from haop.core.cluster import Cluster
from haop.core.engines import blindness
from haop.core.operations import desired_configuration, up_steps
from haop.core.project import unfinished
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.config.sidecar_roles import RoutesClients
from haop.model.health import commits_wait
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.status import blocked_ports_message
from haop.system.progress import Progress

NO_PRIMARY = "no primary"
_WATCHING: ContextVar[Outage | None] = ContextVar("watching", default=None)  # the outermost one


class Outage:
    """Starts the database with `haop up` after a failed command has left it down.

    A command with another way out has a subclass.
    """

    def __init__(self, cluster: Cluster, progress: Progress, earlier: Collection[str] = ()) -> None:
        """Ignore the `causes` in `earlier`, which are not this command's doing."""
        self.project, self.progress, self.earlier = cluster.project, progress, earlier

    @property
    def cluster(self) -> Cluster:
        """The cluster, loaded again: the command may have applied another configuration, and replaced containers."""
        return Cluster.of(desired_configuration.applied_project(self.project.root))

    def cause(self) -> str | None:
        """Return why clients have no database now; None if they have one."""
        return next((each for each in causes(self.cluster) if each not in self.earlier), None)

    def start(self) -> None:
        """Start the database. Raises `HaopError` if that fails, or is not safe."""
        cluster = self.cluster
        if not all(work.allows("up", changing=True) for work in unfinished.find(cluster.project)):
            raise HaopError("the command's work is unfinished")
        up_steps.run_unattended(cluster, self.progress)

    def result(self) -> str:
        """Return the error's last line for a database that runs again."""
        return "the database runs again"

    def remedy(self) -> str:
        """Return the hint that tells the operator how to start the database."""
        return Hint("remove the cause, then: haop up", "up")

    @contextmanager
    def ended_on_error(self, *unless: type[Exception]) -> Iterator[None]:
        """Start the database if the block fails and leaves it down, and add the result to the error as a note.

        Enter it before the stop. Of nested blocks only the outermost acts. Ctrl-C and the errors of `unless` start
        nothing.
        """
        is_outermost = not _WATCHING.get()
        if is_outermost:
            _WATCHING.set(self)
        try:
            yield
        except Exception as error:
            if _WATCHING.get() is self and not isinstance(error, unless) and (note := self._end()):
                error.add_note(note)
                if isinstance(error, Refused):  # its exit code would say that nothing was changed
                    error.exit_code = HaopError.exit_code
            raise
        finally:
            if is_outermost:
                _WATCHING.set(None)

    def _end(self) -> str | None:
        try:
            if not self.cause():
                return None
            failure = self._try_start()
            lines = [f"while starting the database again: {failure}"] if failure else []
            remedy = failure.hint if isinstance(failure, NoPrimary) and failure.hint else self.remedy()
            last = f"the database is down ({cause}); {remedy}" if (cause := self.cause()) else self.result()
        except (HaopError, OSError) as error:
            return f"its state is unknown: {error}\nthe database may be down; {self.remedy()}"
        return "\n".join([*lines, last])

    def _try_start(self) -> HaopError | OSError | None:
        try:
            self.start()
        except (HaopError, OSError) as error:
            return error
        return None


def watched(cluster: Cluster, progress: Progress) -> AbstractContextManager[None]:
    """Return a context that starts the database again if its block fails and leaves the database down.

    A cluster that has no primary at this call is not started.
    """
    try:
        if _WATCHING.get() or NO_PRIMARY in (earlier := causes(cluster)):
            return nullcontext()
    except HaopError:  # the command reports that itself
        return nullcontext()
    return Outage(cluster, progress, earlier).ended_on_error()


@contextmanager
def asking() -> Iterator[None]:
    """Turn off the automatic start of the database for errors in the block, which asks the operator a question.

    Another command may have stopped the cluster on purpose meanwhile.
    """
    token = _WATCHING.set(None)
    yield
    _WATCHING.reset(token)


def causes(cluster: Cluster) -> list[str]:
    """Return why clients have no database. Raises `HaopError` if haop cannot see that."""
    observed = blindness.observe(cluster.engine.observe, cluster.runtime, cluster.engine.role_on_disk)
    if observed.refusing_primary in observed.blocked:
        raise HaopError(blocked_ports_message(observed.blocked))
    if not observed.primaries:
        return [NO_PRIMARY]
    is_blocked = observed.primary and commits_wait(cluster.project.spec, observed.primary.server)
    return [*(["commits are blocked"] if is_blocked else []), *stopped_routes(cluster)]


def stopped_routes(cluster: Cluster) -> list[str]:
    """Return "NAME is stopped" for each endpoint or pooler to the primary that is stopped or missing."""
    routers = RoutesClients.among(cluster.project.spec.sidecars)
    names = (name for name, router in routers.items() if router.leads_to == "primary")
    return [
        f"{name} is stopped" for name in names if cluster.runtime.state(name).state in {State.STOPPED, State.ABSENT}
    ]
