"""The results of commands that start or stop a cluster."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from rich.text import Text

from haop.addons.connect import dsn
from haop.cli.output import Part, Result, status, styled
from haop.cli.output.setup import git_clean_warning
from haop.core.cluster import Cluster
from haop.core.operations import render, salvage
from haop.core.operations.status import Assessment
from haop.core.project import Project


def before_up(cluster: Cluster) -> Result:
    """Return remarks on the runtime, and on the programs that `haop up` will replace."""
    remarks = [styled(remark, "dim", err=True)] if (remark := cluster.runtime.remark) else []
    return Result([*remarks, *(styled(each, "yellow", err=True) for each in render.changed_programs(cluster.project))])


def before_first_up(project: Project) -> Result:
    is_first = project.repository and not any(event.action == "up" for event in project.events())
    return Result(git_clean_warning(project) if is_first else ())


def started(
    cluster: Cluster, assessment: Assessment, *before: Part, tolerated: Iterable[str] = (), accepted: Iterable[str] = ()
) -> Result:
    """Return the status of a cluster that was started and, unless it has problems, how an application connects."""
    found = status.result(cluster.project.spec, assessment, tolerated=tolerated, accepted=accepted)
    return found._replace(text=chain(before, found.text, () if found.exit_code else connection_lines(cluster)))


def connection_lines(cluster: Cluster) -> Iterator[Part]:
    if not cluster.project.spec.managed_nodes:  # the application connects as it always has
        return
    if service := cluster.project.spec.application.service:
        # Its containers lack the certificate that these URLs name, and its folder may have another .env.
        yield styled(f"connect: your application to {service}, as before; other clients: haop dsn", "dim")
        return
    is_held = cluster.project.spec.owner in cluster.accounts.held_passwords
    where = "that of your application" if is_held else "DATABASE_PASSWORD in .env"
    yield styled(f"connect (the password is {where}):", "dim")
    yield from (f"  {dsn.libpq(target)}" for target in dsn.offered(cluster))


def stopped(project: Project, services: Sequence[str], *, volumes: bool) -> Result:
    if container := project.spec.container:
        warning = f"{container} was not touched; it has no new backups and no alerts until the next haop up"
        return Result([f"stopped {', '.join(services) or 'nothing'}", styled(warning, "yellow", err=True)])
    deleted = f"deleted all data of {project.spec.name}" if volumes else "nothing was running"
    lines: list[Part] = [Text(f"stopped {', '.join(services)}" if services else deleted)]
    if volumes and (kept := ", ".join(project.spec.application.volumes.values())):
        lines.append(f"kept the adopted volume {kept}: it belongs to the application")
    if volumes and salvage.list_folders(project):
        lines.append("kept the discarded WAL, which has rows of these data: haop salvage list")
    return Result(lines)
