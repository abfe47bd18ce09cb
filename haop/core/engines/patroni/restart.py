"""`haop restart` through Patroni: in place, or rolling with a switchover."""

from collections.abc import Callable, Collection, Iterable

from haop.clients.postgres import settings
from haop.core.engines.base import REJOIN_SECONDS, EventCallback
from haop.core.engines.patroni import dynamic_configuration
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.engines.patroni.roles import Switchover, await_primary
from haop.core.engines.primary_setup import primary_of
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.model.hint import only_up
from haop.model.service import State
from haop.model.settings import Restarts
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_BUSY_SECONDS = 20.0


def pending(nodes: PatroniNodes, outdated: Collection[str] = ()) -> Restarts:
    """Return the settings and services that need a restart, on the nodes that answer."""
    changes = {
        node.name: settings.pending_restart(node.endpoint, nodes.accounts.admin) for node in nodes.observe().reachable
    }
    return Restarts(settings=changes, outdated=tuple(outdated))


def restart(
    nodes: PatroniNodes,
    progress: Progress,
    only: frozenset[str] | None,
    *,
    rolling: bool,
    outdated: Collection[str],
    note: EventCallback,
) -> None:
    """Restart the standbys, then the primary: in place, or after a switchover.

    Raises:
        Refused: one of the nodes is not running.
    """
    for name in only or ():
        if nodes.runtime.state(name).state is not State.RUNNING:
            raise Refused(f"{name} is not running", hint=only_up("start it"))
    primary = primary_of(nodes)
    dynamic_configuration.converge(nodes, primary)
    names = [node.name for node in nodes.spec.nodes if only is None or node.name in only]
    changes = pending(nodes, outdated)
    if rolling or not changes.primary_first(frozenset(names)):
        switch = (lambda: Switchover(nodes, None).run(progress, note)) if rolling else None
        _restart_in_turn(nodes, progress, sorted(names, key=lambda name: name == primary), switch, outdated, note=note)
    if changes.lowers:  # a standby keeps the primary's higher value until the primary is lowered
        _restart_in_turn(
            nodes, progress, sorted(names, key=lambda name: name != primary_of(nodes)), None, (), note=note
        )


def _restart_in_turn(
    nodes: PatroniNodes,
    progress: Progress,
    names: Iterable[str],
    switch: Callable[[], object] | None,
    outdated: Collection[str],
    *,
    note: EventCallback,
) -> None:
    """Restart these nodes one after the other; the primary after a switchover, or in place."""
    primary = primary_of(nodes)
    for name in names:
        if name == primary and switch:
            switch()
        with progress.step(f"restart {name}"):
            if name == primary and not switch:
                note("stopping", name)
            if name in outdated:
                _recreate(nodes, name, progress)
            else:
                _request(nodes, name)
            if name == primary and not switch:
                await_primary(nodes, name)
            else:
                nodes.await_streaming(frozenset({name}), REJOIN_SECONDS, hurry=True)


def _request(nodes: PatroniNodes, name: str) -> None:
    """Request a restart; retry while that Patroni is busy with another task, such as a switchover."""
    refusals: list[HaopError] = []

    def accepted() -> bool:
        try:
            nodes.request(name, "/restart")
        except HaopError as error:
            refusals.append(error)
            return False
        return True

    try:
        wait_until(accepted, deadline=_BUSY_SECONDS, pause=1, waiting_for=f"Patroni of {name} to accept a restart")
    except DeadlineExceeded:
        raise refusals[-1] from None


def _recreate(nodes: PatroniNodes, name: str, progress: Progress) -> None:
    services = nodes.services()
    nodes.runtime.stop(name)
    nodes.runtime.create(services, progress.step)
    nodes.runtime.start(services[name])
