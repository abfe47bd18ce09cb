"""The message of a guard process that ends, as at a shutdown, while nothing would start it again.

Docker starts the nodes after a reboot, so the application works. But the guard has no successor to say that it is gone.
"""

import logging
import os
import platform
from concurrent.futures import ThreadPoolExecutor

from haop.core.cluster import Cluster
from haop.guard import boot
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.monitoring import delivery, messages, notifier
from haop.monitoring.alerts import GUARD_ABSENT
from haop.monitoring.config import service_name
from haop.monitoring.observation import Observation
from haop.system.clock import SYSTEM_CLOCK

_LOG = logging.getLogger("haop.guard")


def send_unless_restarted(cluster: Cluster) -> None:
    """Tell all recipients that the guard has ended, unless it starts at boot, or a container reports its absence.

    There is one attempt, and no queue: this process is the last that could send anything.

    Raises:
        BadConfiguration: there is no address.
    """
    project, spec = cluster.project, cluster.project.spec
    is_unit = "INVOCATION_ID" in os.environ  # systemd sets it, and also stops the guard for `haop guard uninstall`
    if not spec.notify or service_name(spec) or is_unit or boot.starter(project):
        return
    lacks = "no failover and no alerts" if cluster.deployment.manages_nodes else "no alerts, and backups stop"
    finding = Finding(
        code="guard-absent",
        severity=Severity.ERROR,
        message=f"the guard was ended, as by a reboot, and nothing starts it again: {lacks}",
        hint=Hint(f"once the machine runs: haop up; to start the guard at boot: {boot.install_command(project)}", "up"),
    )
    seen = Observation(machine=platform.node(), findings=(finding,))
    message = messages.firing(spec.name, GUARD_ABSENT, finding, seen, SYSTEM_CLOCK.now(), drill=False)
    _LOG.warning("%s", message.title)
    recipients = delivery.recipients(delivery.addresses(cluster.secrets.values))
    with ThreadPoolExecutor() as pool:  # a shutdown does not wait for one slow recipient after another
        for recipient, accepted in zip(
            recipients, pool.map(lambda each: notifier.send(each, message), recipients), strict=True
        ):
            if not accepted:
                _LOG.warning("%s did not accept the message", recipient.name)
