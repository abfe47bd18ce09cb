"""Before a promotion: wait until the old primary is fenced, and check that it still is."""

from concurrent.futures import Future, wait
from contextlib import suppress

from haop.engines.base import Note
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.runtimes.base import Data

_LOOK_SECONDS = 0.01  # between two looks at a node that is being fenced


def await_certainty(data: Data, name: str, fence: Future[None], note: Note) -> None:
    """Wait until a node can accept no write any more. Its runtime may complete the fence later.

    Args:
        data: of the nodes.
        name: of the node.
        fence: its fence, which has begun.
        note: gets "fenced", and what went wrong later.

    Raises:
        HaopError: the node is not fenced: promote no standby.
    """

    def tell(fence: Future[None]) -> None:
        if error := fence.exception():
            note(f"is fenced, but its container could not be changed: {error}", name)

    while not fence.done():
        with suppress(HaopError):  # the fence itself will meet the same problem
            if data.fence_dead(name):
                fence.add_done_callback(tell)
                break
        wait([fence], timeout=_LOOK_SECONDS)
    else:
        fence.result()
    note("fenced", name)


def require(data: Data, spec: ClusterSpec, candidate: str) -> None:
    """Kill every server that runs on the data of a fenced node.

    Raises:
        HaopError: there was one: it may have accepted writes, so the candidate must not be promoted now.
    """
    for node in spec.nodes:
        if node.name != candidate and (server := data.enforce(node.name)):
            raise HaopError(
                f"no standby promoted: {node.name} is fenced, but was started again ({server}, now killed)",
                hint="run it again: haop failover",
            )
