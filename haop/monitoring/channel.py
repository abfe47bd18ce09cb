"""The running notifier as commands see it: `haop notify test` and `haop drill alert` send through it."""

import platform
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from haop.core.cluster import Cluster
from haop.core.project import Event, actor, audit
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.guard import process
from haop.model.hint import Hint
from haop.model.service import State
from haop.monitoring import delivery, messages, stored
from haop.monitoring.config import addresses_digest, service_name
from haop.monitoring.observation import Observation
from haop.monitoring.tracker import DRILL_ACTION
from haop.system.clock import SYSTEM_CLOCK
from haop.system.waiting import wait_until

_TEST_SECONDS = 45.0  # the notifier may be starting, and an address may take its time to fail


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivery:
    """A message that the notifier has tried to send to every recipient."""

    alert: str
    status: str
    receivers: Mapping[str, bool]  # each recipient without its secrets, and whether it accepted the message


def require_configured(cluster: Cluster) -> None:
    """Refuse a cluster that sends no notifications.

    Raises:
        BadConfiguration: `.env` has no address.
        Refused: `haop.toml` has neither table.
    """
    delivery.addresses(cluster.secrets.values)
    spec = cluster.project.spec
    if not (spec.notify or service_name(spec)):
        raise Refused("this cluster sends no notifications", hint=Hint("add [notify] to haop.toml, then haop up", "up"))


def obstacle(cluster: Cluster) -> str | None:
    """Why the notifier would not send to the addresses of `.env`; None if it would."""
    if cluster.deployment.has_guard:
        if not (guard := process.running_guard(cluster.project)):
            return "the guard is not running"
        if not process.is_current(cluster.project, guard):
            return "the guard runs with an older haop.toml, .env or haop"
    if not (name := stored.notifier(cluster)):
        return None
    if cluster.runtime.state(name).state is not State.RUNNING:
        return f"the service {name} is not running"
    service, wanted = cluster.services()[name], addresses_digest(delivery.addresses(cluster.secrets.values))
    with suppress(HaopError):  # A service that cannot answer needs `haop up` too.
        if cluster.runtime.run_script(service, "addresses").strip() == wanted:
            return None
    return f"the service {name} runs with an older .env or haop"


def deliveries(cluster: Cluster) -> dict[str, Delivery]:
    """The latest messages by their ids."""
    found = stored.state(cluster).get("deliveries", {})
    return {key: Delivery(**each) for key, each in found.items() if None not in each["receivers"].values()}


def firing(cluster: Cluster) -> set[str]:
    """The alerts that were sent and are not resolved."""
    return {problem["alert"] for problem in stored.state(cluster).get("tracker", {}).get("problems", ())}


def send_test(cluster: Cluster) -> Mapping[str, bool]:
    """Record a test event, as a failover does, and wait until the notifier has tried each recipient.

    Raises:
        DeadlineExceeded: the notifier has not noticed the event.
    """
    event = cluster.project.record(messages.TEST_ACTION, "done", at=SYSTEM_CLOCK.now(), detail=_test_detail())
    audit.copy_to_etcd(cluster.project)
    try:
        sent = wait_until(
            lambda: deliveries(cluster).get(messages.event_id(event)),
            deadline=_TEST_SECONDS,
            pause=0.25,
            waiting_for="the test message",
        )
    except DeadlineExceeded as error:
        name = stored.notifier(cluster)
        hint = f"see why: haop logs --node {name}" if name else f"see why in {process.log_hint(cluster.project)}"
        raise DeadlineExceeded(f"the notifier has not sent the test within {_TEST_SECONDS:.0f} s", hint=hint) from error
    return sent.receivers


def send_test_directly(cluster: Cluster) -> Mapping[str, bool]:
    """Send from this process. That tests the addresses, not the way of an alert."""
    urls = delivery.addresses(cluster.secrets.values)
    return send_test_to(urls, cluster.project.spec.name, Observation(machine=platform.node()))


def send_test_to(urls: Sequence[str], sender: str, seen: Observation) -> Mapping[str, bool]:
    """Send a test to these addresses, and return whether each recipient has accepted it."""
    event = Event(
        at=SYSTEM_CLOCK.now(), actor=actor(), action=messages.TEST_ACTION, outcome="done", detail=_test_detail()
    )
    message = messages.of_event(sender, event, seen)
    return {recipient.name: recipient.send(message) for recipient in delivery.recipients(urls)}


def _test_detail() -> str:
    return f"{actor()} has asked for a test"


@contextmanager
def drilled(cluster: Cluster, *alerts: str) -> Iterator[None]:
    """Mark the messages of these alerts as a drill while the context is open; if haop is killed, for five minutes."""
    audit.record(cluster.project, DRILL_ACTION, " ".join(alerts), outcome="begun")
    try:
        yield
    finally:
        audit.record(cluster.project, DRILL_ACTION, " ".join(alerts))
