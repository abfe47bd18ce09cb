"""Makes a change of `sync_strict` take effect while no standby is there; Patroni would wait until one returns."""

from haop.engines.patroni.control import PatroniNodes
from haop.system.waiting import wait_until

_LOOPS_SECONDS = 15.0  # two of Patroni's loops, and some


def converge(nodes: PatroniNodes, primary: str) -> None:
    """Have the primary's commits wait, or go on, as Patroni's configuration already says.

    Raises:
        DeadlineExceeded: Patroni does not change `synchronous_standby_names`.
    """
    if nodes.spec.sync_strict:
        _tighten(nodes, primary)
    elif nodes.sync and _waits_for_any(nodes):
        _relax(nodes, primary)


def _tighten(nodes: PatroniNodes, primary: str) -> None:
    """Patroni replaces an empty setting by "*" when it reloads, once its loop has read the configuration."""

    def waits() -> bool:
        if all(node.server.synchronous_standby_names for node in nodes.observe().primaries):
            return True
        nodes.request(primary, "/reload")
        nodes.look_now(primary)
        return False

    wait_until(
        waits,
        deadline=_LOOPS_SECONDS,
        pause=0.5,
        waiting_for=f"{primary} to require a standby",
        hint=f"haop logs --node {primary}",
    )


def _relax(nodes: PatroniNodes, primary: str) -> None:
    """Quorum mode leaves "*" in place. The other mode removes it, and also promotes only a synchronous standby."""
    nodes.request(primary, "/config", {"synchronous_mode": True}, method="PATCH")
    try:
        wait_until(
            lambda: not _waits_for_any(nodes),
            deadline=_LOOPS_SECONDS,
            pause=0.1,
            waiting_for=f"{primary} to go on alone",
            hint=f"haop logs --node {primary}",
        )
    finally:
        nodes.request(primary, "/config", {"synchronous_mode": "quorum"}, method="PATCH")


def _waits_for_any(nodes: PatroniNodes) -> bool:
    return any("*" in node.server.synchronous_standby_names for node in nodes.observe().primaries)
