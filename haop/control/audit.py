"""The audit line of an operation, for every outcome."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress

from haop.clock import SYSTEM_CLOCK, Clock
from haop.control import shared_events
from haop.errors import HaopError, Refused
from haop.project import Project


class Outcome:
    """What an operation adds to its audit line."""

    word = "done"
    detail: str | None = None


def record(
    project: Project,
    action: str,
    detail: str,
    *,
    outcome: str = "done",
    node: str | None = None,
    clock: Clock = SYSTEM_CLOCK,
) -> None:
    """Write an audit line for one step of an operation, whose later steps may fail."""
    project.record(action, outcome, at=clock.now(), node=node, detail=detail)
    shared_events.share(project)


@contextmanager
def audited(
    project: Project, action: str, *, node: str | None = None, clock: Clock = SYSTEM_CLOCK
) -> Iterator[Outcome]:
    """Record the action with its outcome and duration. A refused action changed nothing and is not recorded."""
    begun, outcome = clock.monotonic(), Outcome()
    if action == "down" and project.spec.places:  # at its end there is no etcd to tell the other operators
        record(project, action, "etcd stops, too", outcome="begun", clock=clock)
    try:
        yield outcome
    except Refused:
        outcome.word = ""
        raise
    except HaopError as error:
        outcome.word, outcome.detail = "failed", error.message
        raise
    except KeyboardInterrupt:
        outcome.word = "interrupted"
        raise
    except OSError as error:
        outcome.word, outcome.detail = "failed", error.strerror
        raise
    except BaseException:  # without its message, which may contain anything
        outcome.word, outcome.detail = "failed", "bug in haop: see the traceback in the terminal"
        raise
    finally:
        if outcome.word:
            # If the disk is full, the operator must see the operation's own error.
            with suppress(OSError) if outcome.word != "done" else nullcontext():
                project.record(
                    action,
                    outcome.word,
                    at=clock.now(),
                    node=node,
                    duration_seconds=clock.monotonic() - begun,
                    detail=outcome.detail,
                )
                shared_events.share(project)
