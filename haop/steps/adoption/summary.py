"""The last lines of an adoption: the failures that the cluster survives, the others, and the next step. Pure."""

from collections.abc import Iterator

from haop.core.operations.status import Assessment
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Severity


def lines(spec: ClusterSpec, assessment: Assessment, haop: str) -> Iterator[str]:
    """Yield the summary of what the adopted cluster is protected against, and the next step.

    Nothing is called protected while the cluster has a problem. `haop` is the beginning of each command.
    """
    if any(finding.severity is not Severity.INFO for finding in assessment.findings):
        yield f"adopted, but {spec.name} is not fully protected until the warnings above are resolved"
        yield f"next: {haop} status"
        return
    has_backups = "backup" in spec.sidecars
    alerts_fail = any(finding.code == "nobody-told" for finding in assessment.findings)
    yield f"adopted: the cluster {spec.name} is running"
    yield "protected against:"
    yield "  - a crash or a hang of PostgreSQL: automatic failover to a standby"
    if has_backups:
        is_pending = any(finding.code == "backup-none" for finding in assessment.findings)
        yield f"  - deleted data: continuous backups{', once the first one is complete' if is_pending else ''}"
    if "offsite" in spec.sidecars:
        yield "  - the loss of the data with this machine: the offsite store, and its recovery file"
    if spec.notify and not alerts_fail:
        yield f"  - unnoticed failures: alerts, if your address works: {haop} notify test"
    yield "not protected against:"
    if "offsite" in spec.sidecars:
        yield "  - an outage of this machine: all nodes are on it"
    else:
        yield "  - the loss of this machine or its disk: all nodes are on it"
    if not has_backups:
        yield "  - deleted data: no backups; see [backup] in haop.toml"
    if not spec.notify:
        yield "  - unnoticed failures: no alerts; see [notify] in haop.toml"
    elif alerts_fail:
        yield f"  - unnoticed failures: alerts are not delivered; see why: {haop} status"
    if spec.application.service:
        permission = " --allow-production" if spec.environment == "production" else ""
        yield f"next: test a failover, which ends all connections once: {haop} drill failover{permission}"
    else:
        yield f"next: connect your applications: containers to db:5432 in network {spec.name}, others with: {haop} dsn"
