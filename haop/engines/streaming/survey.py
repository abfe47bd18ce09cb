"""The state of all nodes when `haop up` begins, and the plan for it."""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from haop.engines import verifying
from haop.engines.streaming.members import Members
from haop.engines.streaming.planning import Plan, plan_up
from haop.errors import DeadlineExceeded, NoPrimary
from haop.model.server import Role
from haop.model.service import Service, State
from haop.system.waiting import wait_until

_ANSWER_SECONDS = 30.0


def survey(members: Members, services: Mapping[str, Service]) -> Plan:
    """Read the state of all nodes, and plan.

    Raises:
        NoPrimary: no node may be the primary. The standbys are started, so that an operator can promote one.
    """
    nodes = [node.name for node in members.spec.nodes]
    states = {name: members.runtime.state(name) for name in nodes}
    primaries = frozenset(name for name in nodes if members.role_on_disk(name) is Role.PRIMARY)
    try:
        return plan_up(states, primaries, frozenset(name for name in nodes if members.role_on_disk(name) is None))
    except NoPrimary:
        _start_standbys(members, services, [n for n, s in states.items() if s.state is State.STOPPED])
        raise


def _start_standbys(members: Members, services: Mapping[str, Service], stopped: Sequence[str]) -> None:
    """Start the standbys, so that the operator can promote one."""
    unfenced = [name for name in stopped if not members.runtime.state(name).fenced]
    standbys = [name for name in unfenced if members.role_on_disk(name) is Role.STANDBY]
    for name in standbys:
        members.runtime.start(services[name])
    with suppress(DeadlineExceeded):
        wait_until(
            lambda: verifying.have_started(members, standbys),
            deadline=_ANSWER_SECONDS,
            pause=0.05,
            waiting_for=f"{', '.join(standbys)} to answer",
        )
