"""Findings about what an owner has done to an adopted service, or to its Compose files."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.application import override_file, override_record, override_text, relocation, start_command
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.clients.docker import listing
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.core.cluster import Cluster, adopted_volume
from haop.core.project import Project, unfinished
from haop.guard import application_stack, process
from haop.model.config.sidecar_roles import adopted_service_of
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint, only_up
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.steps.adoption import placeholder_volume, renamed_service
from haop.system.clock import SYSTEM_CLOCK

_REMOVAL_SHOWN = timedelta(days=1)


def service_findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Yield the findings about the adopted service: its container, override, volume and passwords.

    The guard has no adoption record, and sees only stopped nodes, outdated clients and differing passwords.
    """
    yield from _stopped_with_stack(cluster, status)
    yield from _outdated_clients(cluster)
    for role in cluster.accounts.held_passwords:
        yield Finding(
            code="password-held",
            severity=Severity.INFO,
            message=f"{role} has the password in your application's variables; haop's own .env has another one",
        )
    root = cluster.project.root
    if not ((record := AdoptionRecord.read(root)) and record.override and record.done):
        return
    if relocation.has_moved(record.override, root):
        yield _folder_moved(record.override, Severity.WARNING if record.taken.volume.startswith("/") else Severity.INFO)
        return
    client = cluster.runtime.containers(PrimaryEndpoint.name).client
    container = listing.of_service(client, record.override.project.name, record.override.service)
    yield from _service_replaced(record.override, container)
    if name := renamed_service.new_name(cluster.project, record):
        yield advice(
            code="service-renamed",
            message=f"your Compose file has renamed {record.override.service} to {name}",
            hint=Hint("to follow it: haop up; docker compose up --detach", "up"),
        )
    at = placeholder_volume.deleted_at(cluster, record)
    if at and SYSTEM_CLOCK.now() - at < _REMOVAL_SHOWN and not adopted_volume.missing(cluster, status):
        yield advice(
            code="data-kept",
            message="docker compose down --volumes has deleted no data of the database",
            hint=Hint("for an empty one: haop adopt --afresh", "adopt"),
        )


def hosts_override_findings(project: Project) -> Iterator[Finding]:
    """Yield a note if the application's folder was renamed, or lacks the override for this multi-host cluster.

    An older checkout has no override, or the one from before the move.
    """
    if not (override := override_record.override_of(project)):
        return
    if relocation.has_moved(override, project.root):
        yield _folder_moved(override, Severity.INFO)
    elif not override_file.is_for_hosts(override):
        missing = f"haop's override for {project.spec.name} is missing in {Path(override.file).name}"
        yield _lines_missing(missing, override.service)


def endpoint_findings(cluster: Cluster) -> Iterator[Finding]:
    """Yield a note if `service` or `port` under `[endpoint]` differs from the adopted service.

    These keys only describe the service: its Compose file decides, and `haop up` cannot.

    The application works nevertheless, so no exit code changes.
    """
    project = cluster.project
    if not ((override := override_record.override_of(project)) and (named := override_file.named_folder(override))):
        return
    if named.resolve() != project.root:  # the service leads to another cluster
        return
    endpoint = project.spec.endpoint
    if not endpoint or endpoint.service != override.service:
        said = f"the service {endpoint.service}" if endpoint and endpoint.service else "no service"
        problem = f"[endpoint] in haop.toml names {said}, but the application connects to {override.service}"
        yield advice(code="endpoint-differs", message=problem, hint=f'write service = "{override.service}" there')
    elif container := cluster.runtime.containers(PrimaryEndpoint.name).inspect(PrimaryEndpoint.name):
        yield from port_findings(endpoint.port, override, container["HostConfig"]["PortBindings"] or {})


def port_findings(port: int, override: Override, bindings: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a note if `endpoint.port` differs from the port that the service publishes. Pure."""
    published = [each["HostPort"] for each in bindings.get(f"{override_text.port(override.text)}/tcp") or ()]
    if not all(each.isdecimal() and int(each) for each in published):  # Docker chooses one
        return
    if str(port) in published or not (port or published):
        return
    actual = published[0] if published else "0"
    message = (
        f"[endpoint] in haop.toml has port = {port}, but {override.service} publishes "
        f"{f'port {actual}' if published else 'no port'}: your Compose file decides that"
    )
    yield advice(code="endpoint-differs", message=message, hint=f"publish the port there, or write port = {actual}")


def clients_version(cluster: Cluster) -> float:
    """Return the major version of psql and pg_dump in the adopted service; the nodes' version if it is unknown."""
    found = cluster.runtime.containers(PrimaryEndpoint.name).inspect(PrimaryEndpoint.name)
    with suppress(ValueError):
        return float((found and _major(found)) or "")
    return cluster.project.spec.postgres


def _folder_moved(override: Override, severity: Severity) -> Finding:
    message = f"the application's folder is no longer {override.project.folder}"
    return Finding(
        code="folder-moved", severity=severity, message=message, hint=only_up("to follow it"), is_optional=True
    )


def _lines_missing(message: str, service: str) -> Finding:
    hint = Hint(f"before the next docker compose up, run: haop adopt {service}", "adopt")
    return advice(code="lines-missing", message=message, hint=hint)


def _stopped_with_stack(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    if not application_stack.stopped_at(cluster.project):
        return
    can_start = not any(node.service.put_back or node.service.has_failed for node in status.nodes)
    if can_start and application_stack.is_starting(cluster) and process.running_guard(cluster.project):
        yield unfinished.in_progress("the guard starts the nodes with your stack").finding
    elif can_start:
        override = override_record.override_of(cluster.project)
        command = start_command.command(override) if override else "docker compose up --detach"
        yield advice(
            code="stopped-with-stack", message="the nodes were stopped with your stack", hint=f"to start: {command}"
        )
    for name in cluster.project.spec.application.volumes:
        if status.node(name).service.state is State.STOPPED and (
            why := application_stack.why_incomplete(cluster, name)
        ):
            yield Finding(
                code="volume-incomplete",
                severity=Severity.WARNING,
                node=name,
                message=f"the adopted volume is incomplete, and a copy of it may lack commits: {why}",
                hint=Hint("haop up; then stop your stack again", "up"),
            )


def _outdated_clients(cluster: Cluster) -> Iterator[Finding]:
    if clients_version(cluster) < cluster.project.spec.postgres:
        service = adopted_service_of(cluster.project.spec.sidecars[PrimaryEndpoint.name])
        yield Finding(
            code="clients-outdated",
            severity=Severity.WARNING,
            message=f"pg_dump in {service} is not of PostgreSQL {cluster.project.spec.postgres}, so dumps may fail",
            hint=only_up(),
        )


def _major(container: Mapping[str, Any]) -> str | None:
    return dict(entry.partition("=")[::2] for entry in container["Config"]["Env"] or ()).get("PG_MAJOR")


def _service_replaced(override: Override, container: Mapping[str, Any] | None) -> Iterator[Finding]:
    file, service = Path(override.file).name, override.service
    missing = "" if override_file.is_written(override) else f"haop's override is missing in {file}"
    if container and ADOPTED_SERVICE_OF not in container["Labels"]:
        started = f"{service} was started from the image {container['Image']}, and does not lead to the cluster"
        if missing:
            remedy = "write the override again"
        else:
            command = start_command.command(override)
            remedy = f"if that was a mistake: {command}; else move haop's override into a file of that start"
        yield Finding(
            code="service-replaced",
            severity=Severity.ERROR,
            message=f"{missing or f'Compose was run without {file}'}: {started}; the cluster's data are unchanged",
            hint=Hint(f"{remedy}: haop adopt {service}", "adopt"),
        )
    elif missing:
        yield _lines_missing(missing, service)
