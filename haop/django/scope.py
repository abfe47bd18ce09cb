"""The state of one client: what it has written, and where it reads. It belongs to a request, a task or a thread.

After a write, the client reads from the primary until a standby has replayed that write. The state of a request starts
with the WAL position in the client's cookie. Each task of a worker has its own state; other code uses its thread's.
"""

import functools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from inspect import iscoroutinefunction
from typing import Any, cast

UNKNOWN = "unknown"  # in the cookie, instead of a position: the primary failed before it could report one


@dataclass(slots=True)
class Scope:
    """The state of one client."""

    running: int = 0  # requests and tasks that use this scope; a task that runs inline shares its caller's
    wrote: bool = False  # in this request or task
    called_function: bool = False  # in the application's own SQL; such a function may have written
    position_unknown: bool = False  # it wrote, but the primary has not yet reported the WAL position
    written: str | None = None  # the WAL position of its earlier writes
    stale: bool = False  # without a primary, a standby that may lack its writes has answered a read
    asks_replica: bool = False
    failure: BaseException | None = None  # an outage that another middleware has turned into an error page

    def record_write(self) -> None:
        """Record a statement that may change data."""
        self.wrote = self.position_unknown = True


_SCOPE: ContextVar[Scope | None] = ContextVar("haop_scope", default=None)
_ASKS: ContextVar[bool] = ContextVar("haop_asks_replica", default=False)


def scope() -> Scope:
    """The state of the current client."""
    if (current := _SCOPE.get()) is None:
        _SCOPE.set(current := Scope())
    return current


def reset(**_: Any) -> None:
    """Receiver of Django's `request_started`: needed without the kit's middleware."""
    _SCOPE.set(None)
    _ASKS.set(False)


def begin_request(position: str | None) -> Scope:
    """Start the state of a request with the WAL position of the client's earlier writes, or UNKNOWN."""
    unknown = position == UNKNOWN
    _ASKS.set(False)
    _SCOPE.set(new := Scope(running=1, written=None if unknown else position, position_unknown=unknown))
    return new


def task_begins(**_: Any) -> None:
    """Receiver of a queue's signal before a task. The task gets its own state, unless it runs inline."""
    if not scope().running:
        _SCOPE.set(Scope())
    scope().running += 1


def task_ends(**_: Any) -> None:
    """Receiver of a queue's signal after a task."""
    scope().running = max(0, scope().running - 1)


@contextmanager
def task() -> Iterator[None]:
    """Treat the code in this context as one client: one pass of an endless loop, one job of a worker.

    while True:
        with haop.django.task():
            work_on(next_job())

    Tasks of Celery, django-q2 and Django do not need it.
    """
    before, asked = _SCOPE.set(Scope(running=1)), _ASKS.set(False)
    try:
        yield
    finally:
        _SCOPE.reset(before)
        _ASKS.reset(asked)


def asks_replica() -> bool:
    """Whether the application wants to read from a standby."""
    return _ASKS.get() or ((current := _SCOPE.get()) is not None and current.asks_replica)


@contextmanager
def use_replica() -> Iterator[None]:
    """Read from a standby, if it has all writes of this client; else from the primary.

    with use_replica():
        rows = list(Sample.objects.filter(...))  # evaluate it here: a queryset reads when it is used

    It has no effect inside `atomic()`: a transaction does not change servers.
    """
    token = _ASKS.set(True)
    try:
        yield
    finally:
        _ASKS.reset(token)


def reads_from_replica[F: Callable[..., Any]](view: F) -> F:
    """Decorator: the view and its template read from a standby. For sync and async views.

    For the method of a class, use Django's `method_decorator`.
    """
    if iscoroutinefunction(view):

        @functools.wraps(view)
        async def asynchronous(*args: Any, **kwargs: Any) -> Any:
            scope().asks_replica = True
            return await view(*args, **kwargs)

        return cast("F", asynchronous)

    @functools.wraps(view)
    def synchronous(*args: Any, **kwargs: Any) -> Any:
        scope().asks_replica = True
        return view(*args, **kwargs)

    return cast("F", synchronous)
