"""A tracker that gets made-up observations."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from haop.core.project import Event
from haop.model.finding import Finding, Severity
from haop.monitoring.observation import Observation
from haop.monitoring.tracker import Tracker

START = datetime(2026, 1, 31, 3, tzinfo=UTC)
HEALTHY = Observation(machine="host1", primary="db1", complete=True)


def finding(code, node=None, severity=Severity.ERROR, message=None):
    return Finding(code=code, severity=severity, node=node, message=message or f"{code} of {node}", hint="haop up")


def event(action, outcome="done", node="db2", seconds=0.0, **more):
    return Event(at=START + timedelta(seconds=seconds), actor="root", action=action, outcome=outcome, node=node, **more)


def having(*findings, **changes):
    return replace(HEALTHY, findings=findings, **changes)


class Run:
    """A tracker that observes once a second."""

    def __init__(self, **options):
        self.tracker, self.seconds = Tracker("shop", START, **options), 0

    def messages(self, seen, seconds):
        """None: the cluster cannot be observed."""
        found = []
        for _ in range(seconds):
            now = START + timedelta(seconds=self.seconds)
            if seen:
                found += self.tracker.observed(Observation.from_json(seen.to_json()), now, self.seconds)
            else:
                found += self.tracker.unobserved("the guard does not answer", now, self.seconds)
            self.seconds += 1
        return found

    def alerts(self, seen, seconds):
        return [(message.alert, message.status) for message in self.messages(seen, seconds)]

    def restart(self):
        stored, self.tracker = json.dumps(self.tracker.document()), Tracker("shop", START + timedelta(days=1))
        self.tracker.restore(json.loads(stored), START + timedelta(seconds=self.seconds))
