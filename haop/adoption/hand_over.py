"""An adopted service in `haop move`: its lines name the cluster that takes the writes, on one machine or over hosts.

Over hosts the service has the same script, and finds the primary through etcd. The project there records the lines in
`.haop/service.json`; the record of the adoption stays with the old cluster.
"""

from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from haop.adoption import application, override, override_refresh, renamed, start
from haop.adoption.container import connect_client
from haop.adoption.record import ComposeProject, Override, Record
from haop.cluster import Cluster
from haop.docker.containers import GUEST
from haop.endpoint import rehearsal, running
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.project import CONFIG, Project, adopted_projects, claims, load, load_folder, moved, project_folder
from haop.project.record_file import RecordFile
from haop.system.progress import Progress


def record(project: Project) -> RecordFile[Override]:
    return RecordFile(
        project.state / "service.json", Override, "delete it; then in the application's folder: haop join"
    )


def lines_of(project: Project) -> Override | None:
    """The lines with which the application on this machine uses that cluster."""
    if project.spec.hosts:
        return record(project).read() if project.spec.application.service else None
    return state.override if (state := Record.read(project.root)) else None


def remember(project: Project, lines: Override) -> None:
    """Store them for `lines_of`."""
    if project.spec.hosts:
        record(project).write(lines)
    elif state := Record.read(project.root):
        replace(state, override=lines).save(project.root)


def require_lines(project: Project) -> None:
    """Before a move.

    Raises:
        Refused: haop could not let the service lead to another cluster.
    """
    service = project.spec.application.service
    if not service:
        return
    lines = lines_of(project)
    if not (lines and override.is_written(lines)):
        command = "haop join" if project.spec.hosts else Hint(f"haop adopt {service}", "adopt")
        hint = Hint(f"in the folder of the Compose file: {command}", includes=[command])
        raise Refused(f"haop does not find its lines for the service {service}", hint=hint)


def require_followed(project: Project) -> None:
    """Before a move: raises `Refused` if the application's folder was renamed since the last `haop up`."""
    if (lines := lines_of(project)) and renamed.has_moved(lines, project.root):
        hint = f"follow it: haop -C {project.root} up; then repeat the command"
        raise Refused(f"the application's folder is no longer {lines.project.folder}", hint=hint)


def follow_folder(project: Project, progress: Progress) -> None:
    """Over hosts: follow a rename of the application's folder; also for the old cluster, which refuses `haop up`."""
    root = project.root
    if not (project.spec.hosts and (lines := lines_of(project)) and renamed.has_moved(lines, root)):
        return
    for folder in adopted_projects(root.parent):
        state = Record.read(folder)
        if state and (departure := moved.departure(load(folder))) and Path(departure.to) == root:
            old = renamed.follow(Cluster.of(load_folder(folder)), state, progress, successor=root).project
            project_folder.claim(old)
            moved.set_departure(old, departure)  # with the new path
    record(project).write(override.rewrite(renamed.lines_beside(root, lines), root))


def rehearse(old: Cluster, new: Cluster, progress: Progress) -> None:
    """Start the service of the new cluster beside the present one, and log in to a standby as the application.

    Raises:
        HaopError: with the cause; nothing has changed for clients.
    """
    if new.project.spec.application.shares_machine:  # a move back; an earlier release may have left that cluster
        running.provide_service(new)
    if not ((lines := lines_of(old.project)) and new.project.spec.application.hosts_endpoint):
        return
    record(new.project).write(planned := replace(lines, text=_text_for(new.project, lines)))
    run = partial(application.run_beside, planned, private=old.project.state, variables=rehearsal.TO_STANDBY)
    rehearsal.run(new, Endpoint(lines.service, lines.port), run, progress)


def lead_to(cluster: Cluster, progress: Progress) -> None:
    """Let the lines name this cluster, and replace the service's container. Its clients wait for a primary."""
    if (lines := lines_of(cluster.project)) and override.is_written(lines):
        override_refresh.provide_volume(cluster, progress)
        with progress.step(f"let {lines.service} lead to {cluster.project.spec.name}"):
            override.put(lines, _text_for(cluster.project, lines))
            with claims.claim(cluster.project, cluster.project.spec.application.sidecars):
                application.start(lines.project, lines.service)


def reclaim(cluster: Cluster, progress: Progress) -> None:
    """For `haop up`: take the service back from the other cluster of a move, unless that one takes the writes.

    Raises:
        Refused: the application uses the other cluster, and this one has its adopted volume with older data.
    """
    project = cluster.project
    if not ((lines := lines_of(project)) and (named := override.named_folder(lines))):
        return
    if named.resolve() == project.root:
        if _has_other_cluster(project, lines):  # haop was killed between the two steps
            lead_to(cluster, progress)
    elif not (named / CONFIG).exists():
        if override.is_for_hosts(lines) and not project.spec.hosts:
            lead_to(cluster, progress)
    elif moved.departure(other := load(named)) or moved.arrival(other):
        lead_to(cluster, progress)
    elif other.spec.hosts and not project.spec.hosts:
        hint = f"work there: haop -C {other.root} status"
        raise Refused(f"{lines.service} leads to the cluster in {other.root}, which has newer data", hint=hint)


def join(cluster: Cluster, folder: Path) -> None:
    """In a copy of the application's folder: let its lines name this project, and this Compose project.

    Raises:
        Refused: Compose cannot read the files.
    """
    if not ((service := cluster.project.spec.application.service) and (file := override.file_in(folder))):
        return
    project = ComposeProject(name="", folder=str(folder), files=start.files_with(file, folder))
    lines = Override(project=project, service=service, file=str(file), copy=None, text="")
    try:
        override.put(lines := replace(lines, text=_text_for(cluster.project, lines)), lines.text)
        lines = replace(lines, project=replace(project, name=application.default_name(project)))
    except HaopError as error:
        hint = "set the variables that `docker compose config` needs in this shell; then repeat the command"
        raise Refused(f"Compose cannot read the files in {folder}: {error.message}", hint=hint) from error
    record(cluster.project).write(override.rewrite(lines, cluster.project.root))


def _text_for(project: Project, lines: Override) -> str:
    return override.naming(override_refresh.of(project, lines), project.root).text


def _has_other_cluster(project: Project, lines: Override) -> bool:
    """Whether the service's container is the endpoint of another cluster."""
    with suppress(HaopError), connect_client() as docker:  # an operator's machine needs no Docker
        return bool((found := docker.of_service(lines)) and found["Labels"].get(GUEST) not in {None, project.spec.name})
    return False
