"""Tests the machine's new addresses for alerts and for the heartbeat."""

import platform
from collections.abc import Iterator

from haop.machine.children import Outcome
from haop.machine.records import Machine
from haop.monitoring import channel, delivery
from haop.monitoring.observation import Observation
from haop.system.progress import Progress


def test(machine: Machine, earlier: Machine, progress: Progress) -> Iterator[Outcome]:
    """Send a test to each address that is new, and yield the outcome of a failure."""
    failures = []
    if machine.alerts != earlier.alerts:
        with progress.step("send a test alert"):
            seen = Observation(machine=platform.node(), has_database=False)
            receivers = channel.send_test_to(machine.alerts.split(), platform.node(), seen)
        failures += [f"{name} has not accepted the test alert" for name, accepted in receivers.items() if not accepted]
    if machine.heartbeat != earlier.heartbeat and (problem := delivery.send_heartbeat(machine.heartbeat)):
        failures.append(f"HEARTBEAT_URL has not accepted the heartbeat ({problem})")
    hint = "repeat this command with the right address in that variable"
    yield from (Outcome(name="the machine", code=3, summary=failure, hint=hint) for failure in failures)
