"""A loss that was reported at a promotion is not reported again when a returning node discards its WAL."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from haop.engines.patroni.control import PatroniNodes
from haop.errors import HaopError
from haop.project import losses, shared_losses


@contextmanager
def once(nodes: PatroniNodes, *, accept_loss: bool) -> Iterator[None]:
    """Share the loss of the promotion in the block, if it has one. If that fails, the loss may be reported twice."""
    yield
    if accept_loss and (primary := nodes.observe().primary) and primary.server.forks:
        fork = primary.server.forks[-1]
        with suppress(HaopError):
            if any(each.end is None and each.timeline == fork.timeline for each in losses.refresh(nodes.project)):
                shared_losses.cover(nodes.project, fork)
