"""The addresses for alerts and for the heartbeat in protect, adopt and init: from the environment, or a question."""

import os
from dataclasses import dataclass, replace
from pathlib import Path

from haop.cli.dialogue import Terminal, ask_optional
from haop.core.cluster import Cluster
from haop.core.operations.init import Protection, alert_edits
from haop.core.project import ENV, Edit, Project, env_file, load, load_folder
from haop.errors import HaopError, Refused
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS
from haop.model.hint import Hint
from haop.monitoring.config import service_name

_EXAMPLE = "give a whole URL, such as http://HOST:PORT/PATH for a webhook; other services: https://appriseit.com"


@dataclass(slots=True)
class AlertsSetup:
    """The addresses that one command adds to a project."""

    addresses: str | None = None
    heartbeat: str | None = None
    edits: tuple[Edit, ...] = ()  # for a project that exists
    is_chosen: bool = False  # A command that finds its work done adds nothing, and sends no test.

    @classmethod
    def from_environment(cls) -> AlertsSetup:
        """Read the two variables. Refuses an address that cannot be used."""
        addresses, heartbeat = (" ".join(os.environ.get(key, "").split()) for key in (NOTIFY_URLS, HEARTBEAT))
        for key, text in ((NOTIFY_URLS, addresses), (HEARTBEAT, heartbeat)):
            if text and (problem := _problem(key, text)):
                raise Refused(f"{key}: {problem}", hint=_EXAMPLE)
        return cls(addresses or None, heartbeat or None)

    def added_to(self, protection: Protection) -> Protection:
        """Return the protection of a new project with these addresses."""
        self.is_chosen = True
        return replace(protection, alerts=self.addresses, heartbeat=self.heartbeat)

    def ask(self) -> None:
        """Ask on a terminal for the addresses that the environment has not given."""
        if not self.addresses:
            Terminal().announce(
                "When the database or a backup fails, an alert can go to a URL, such as an https:// or mailto:// one. "
                "What you type is hidden, because it may have a password."
            )
            self.addresses = _ask(NOTIFY_URLS, "Address for alerts (Enter: none)")
        if self.addresses and not self.heartbeat:
            Terminal().announce("A dead machine sends no alert, but a monitor can notice that its heartbeat has ended.")
            self.heartbeat = _ask(HEARTBEAT, "URL to request each minute (Enter: none)")

    def choose_for(self, project: Project, *, may_ask: bool) -> None:
        """Choose what a project that exists still lacks. An address that its `.env` has already stays."""
        present = env_file.values(project.text(ENV))
        has_notifier = bool(project.spec.notify or service_name(project.spec))
        if may_ask and not present.get(NOTIFY_URLS):
            self.ask()
        for key, given in ((NOTIFY_URLS, self.addresses), (HEARTBEAT, self.heartbeat)):
            if given and present.get(key) and present[key] != given:
                hint = Hint(f"to change it, edit {project.root / ENV}; then: haop up", "up")
                Terminal().warn(f"the project keeps its {key}, which differs from that of the environment", hint)
        if present.get(NOTIFY_URLS):
            self.addresses = present[NOTIFY_URLS] if self.addresses and not has_notifier else None
        if present.get(HEARTBEAT):
            self.heartbeat = None
        self.edits = tuple(alert_edits(self.addresses, self.heartbeat, has_notifier=has_notifier))
        self.is_chosen = True

    def send_test(self, root: Path, *, is_running: bool = True) -> bool:
        """Send a test to each new address, and return whether all have accepted it.

        A project that does not run yet sends no heartbeat: its monitor would then wait for the next one.
        """
        if not (self.is_chosen and (self.addresses or self.heartbeat)):
            return True
        from haop.monitoring import delivery

        terminal, failures = Terminal(), []
        if self.addresses:
            with terminal.step("send a test alert"):
                failures += _undelivered(
                    Cluster.of(load(root) if is_running else load_folder(root)), is_running=is_running
                )
        if self.heartbeat and is_running and (problem := delivery.send_heartbeat(self.heartbeat)):
            failures.append(f"{HEARTBEAT} has not accepted the heartbeat ({problem})")
        for failure in failures:
            terminal.warn(failure, Hint(f"correct the address in {root / ENV}; then: haop up; haop notify test", "up"))
        return not failures


def _undelivered(cluster: Cluster, *, is_running: bool) -> list[str]:
    from haop.monitoring import channel

    try:
        receivers = channel.send_test(cluster) if is_running else channel.send_test_directly(cluster)
    except HaopError as error:
        return [error.message]
    return [f"{name} has not accepted the test alert" for name, accepted in receivers.items() if not accepted]


def _ask(key: str, question: str) -> str | None:
    while text := " ".join(ask_optional(question, is_secret=True).split()):
        if not (problem := _problem(key, text)):
            return text
        Terminal().warn(problem, _EXAMPLE)
    return None


def _problem(key: str, text: str) -> str | None:
    """Return why the value of a variable cannot be used, without quoting it: an address may have a password."""
    from haop.monitoring import delivery

    if key == HEARTBEAT:
        return None if delivery.is_webhook(text) and " " not in text else "expected one http:// or https:// URL"
    problem = next((recipient.problem for recipient in delivery.recipients(text.split()) if recipient.problem), None)
    return problem and f"no alert could be sent there: {problem}"
