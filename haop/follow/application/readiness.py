"""For `haop drill follower`: whether the application's stack could start on this machine. Changes nothing."""

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import Any

from haop.application import compose_project, logins, override_record, override_text, start_command
from haop.application.override import Override
from haop.cluster import Cluster
from haop.docker import volumes
from haop.docker.containers import ADOPTED_SERVICE_OF, Containers
from haop.endpoint import adopted_service
from haop.errors import CommandFailed
from haop.file_sync import findings, sync_status
from haop.follow.application import coverage, reporting, running_services, service_images
from haop.follow.findings import follow_command
from haop.model.application_report import FilesReport, FileSyncStatus
from haop.model.hint import only_up
from haop.peer.settings import link_of
from haop.project import Project
from haop.state.core import pairing
from haop.state.core.pairing import Pairing

_VERIFIERS = """
SELECT rolname::text, rolpassword FROM pg_authid
WHERE rolcanlogin AND rolpassword IS NOT NULL AND coalesce(rolvaliduntil > now(), true)
"""


@dataclass(frozen=True, slots=True)
class Problem:
    """One reason why the application would not work after a promotion."""

    check: str  # compose, lines, image, path, volume, network, files or password
    message: str
    hint: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Readiness:
    """The result of all checks."""

    copies_files: bool
    problems: tuple[Problem, ...]
    is_password_checked: bool
    are_images_compared: bool = False  # a source of 0.4.0 does not report them
    uncopied: tuple[str, ...] = ()  # mounts that haop cannot copy

    @property
    def fails(self) -> bool:
        """Without the copy the operator provides the application, perhaps only at a promotion."""
        return self.copies_files and bool(self.problems)


def examine(cluster: Cluster, node: str) -> Readiness | None:
    """None if the cluster belongs to no adopted application."""
    project = cluster.project
    own, link, lines = pairing.read(project.records), link_of(project.spec), override_record.override_of(project)
    if not (own and link and lines):
        return None
    reporting.ask_source(project)
    problems = [*of_file_sync(project, own)] if link.files else []
    with cluster.connected(node) as session:
        verifiers: dict[str, str] = dict(session.execute(_VERIFIERS).fetchall())
    stack = Stack(project.spec.name, own, lines, cluster.runtime.containers(node))
    of_stack, is_password_checked = stack.examine(verifiers)
    if stale := service_images.ServiceImages(project, cluster.runtime.containers(node)).stale():
        hint = service_images.way_out(stale, own) + ("" if link.files else " --files")
        problems.append(Problem("image", service_images.summary(stale, own), hint))
    return Readiness(
        copies_files=link.files,
        problems=(*problems, *of_stack),
        is_password_checked=is_password_checked,
        are_images_compared=bool(running_services.of_source(project.records)),
        uncopied=tuple(coverage.uncopyable(project)),
    )


def of_file_sync(project: Project, own: Pairing) -> Iterator[Problem]:
    now = time.time()
    state = sync_status.of_term(project.records, own.term) or FileSyncStatus(term=own.term, since=now)
    report = FilesReport(state=state, container=sync_status.container_name(project.spec.name), at=now)
    for finding in [findings.too_old(own, report)] if state.copied_at is None else findings.problems(own, report):
        yield Problem("files", finding.message, finding.hint)
    for finding in coverage.of_follower(project, own):
        if finding.code == coverage.NOT_COPIED:
            yield Problem("files", finding.message, finding.hint)


def refused_logins(cluster: Cluster, node: str, lines: Override) -> list[logins.Login]:
    """The passwords in the application's files that this node does not accept."""
    with cluster.connected(node) as session:
        verifiers: dict[str, str] = dict(session.execute(_VERIFIERS).fetchall())
    found = logins.examine(compose_project.configuration(lines.project), lines.service, verifiers)
    return [each for each in found if not each.is_accepted]


class Stack:
    """The application's Compose project on the follower."""

    def __init__(self, cluster: str, own: Pairing, lines: Override, containers: Containers) -> None:
        self._cluster, self._own, self._lines, self._containers = cluster, own, lines, containers

    def examine(self, verifiers: Mapping[str, str]) -> tuple[list[Problem], bool]:
        """The problems, and whether a password was found to compare with the verifiers of the roles."""
        if missing := [*self._missing_files()]:
            return missing, False
        try:
            config = compose_project.configuration(self._lines.project)
        except CommandFailed as error:
            hint = f"copy a missing file from {self._own.peer}, or set a missing variable; {self._compose('config -q')}"
            return [Problem("compose", f"Compose cannot read the application's files: {error.message}", hint)], False
        problems = [*self._of_override(config), *self._images(config), *self._paths(config), *self._external(config)]
        if self._lines.service not in config["services"]:
            return problems, False
        found = logins.examine(config, self._lines.service, verifiers)
        return [*problems, *(self._refused(each) for each in found if not each.is_accepted)], bool(found)

    def _missing_files(self) -> Iterator[Problem]:
        lines, project = self._lines, self._lines.project
        for file in (*project.files, *project.env_files):
            is_created_by_haop = file == lines.file and not lines.copy
            if not is_created_by_haop:
                yield from self._path(file, "Compose")

    def _of_override(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        named = config["services"].get(self._lines.service, {}).get("labels", {}).get(ADOPTED_SERVICE_OF)
        if named != self._cluster:
            fault = f"lead to the cluster {named}" if named else "are missing"
            hint = f"write them again: {follow_command(self._own)} --files"
            if named:
                hint = f"delete them from that file, and {hint}"
            yield Problem("lines", f"haop's lines in {self._lines.file} {fault}", hint)

    def _images(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        services = config["services"]
        images = {name: each.get("image") or f"{config['name']}-{name}" for name, each in services.items()}
        builders = {images[name]: name for name, each in services.items() if "build" in each}
        for image, name in {image: name for name, image in images.items()}.items():
            if self._containers.has_image(image):
                continue
            if image in builders:
                hint = self._compose(f"build {builders[image]}")
            else:
                hint = f"pull it: docker pull {quote(image)}"
            hint = f"get the one that {self._own.peer} runs: {follow_command(self._own)} --files; or {hint}"
            yield Problem("image", f"the image {image} of {name} is not on this machine", hint)

    def _paths(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        """Docker would put an empty folder in place of a missing bind source."""
        users: dict[str, str] = {}
        for name, service in config["services"].items():
            users |= {each["source"]: name for each in service.get("volumes", ()) if each["type"] == "bind"}
        for kind in ("secret", "config"):
            declared = config.get(f"{kind}s", {})
            users |= {each["file"]: f"the {kind} {name}" for name, each in declared.items() if "file" in each}
        for name, volume in config.get("volumes", {}).items():
            options = volume.get("driver_opts", {})
            if "bind" in options.get("o", "").split(",") and "device" in options:
                users[options["device"]] = f"the volume {name}"
        for path, user in users.items():
            yield from self._path(path.replace("$$", "$"), user)

    def _path(self, path: str, user: str) -> Iterator[Problem]:
        try:
            Path(self._lines.project.folder, path).stat()
        except PermissionError:  # Docker may look into a folder that the operator may not
            return
        except OSError as error:
            hint = f"create it, or copy it from {self._own.peer}; to let haop copy a new folder: haop follow --files"
            yield Problem("path", f"{user} needs {path}: {error.strerror}", hint)

    def _external(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        for key, volume in config.get("volumes", {}).items():
            if volume.get("external") and not volumes.exists(self._containers.client, volume["name"]):
                yield _not_created("volume", volume["name"], is_own=key == adopted_service.VOLUME)
        for key, network in config.get("networks", {}).items():
            if network.get("external") and not self._containers.have_networks(network["name"]):
                yield _not_created("network", network["name"], is_own=key == override_text.NETWORK)

    def _refused(self, login: logins.Login) -> Problem:
        message = f"the database does not accept the password that {login.service} has in {login.variable}"
        hint = (
            f"put the password that works on {self._own.peer} into the application's files on both machines; "
            "haop status names files that were edited here"
        )
        return Problem("password", message, hint)

    def _compose(self, arguments: str) -> str:
        command = start_command.command(self._lines).removesuffix("up --detach")
        return f"in {self._lines.project.folder}, run: {command}{arguments}"


def _not_created(kind: str, name: str, *, is_own: bool) -> Problem:
    hint = only_up("create it") if is_own else f"start the stack that it belongs to, or: docker {kind} create {name}"
    return Problem(kind, f"the external {kind} {name} does not exist", hint)
