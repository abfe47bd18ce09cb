"""For `haop drill follower`: whether the application's stack could start on this machine. Changes nothing."""

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import Any

from haop.addons.endpoint import adopted_service
from haop.application import compose_project, logins, override_record, override_text, start_command
from haop.application.override import Override
from haop.clients.docker import volumes
from haop.clients.docker.containers import ADOPTED_SERVICE_OF, Containers
from haop.core.cluster import Cluster
from haop.core.project import Project
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing
from haop.errors import CommandFailed
from haop.model.application_report import FilesReport, FileSyncStatus
from haop.model.hint import only_up
from haop.steps.file_sync import findings, sync_status
from haop.steps.follow.application import coverage, reporting, running_services, service_images
from haop.steps.follow.findings import follow_command
from haop.steps.peer.settings import link_of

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
    are_images_compared: bool = False  # False until the source has reported its images
    uncopied: tuple[str, ...] = ()  # mounts that haop cannot copy

    @property
    def fails(self) -> bool:
        """Whether the problems fail the drill.

        Without the file sync the operator provides the application, perhaps only at a promotion.
        """
        return self.copies_files and bool(self.problems)


def examine(cluster: Cluster, node: str) -> Readiness | None:
    """Check whether the application could start on this follower; None if no application is adopted."""
    project = cluster.project
    paired, link, override = pairing.read(project.records), link_of(project.spec), override_record.override_of(project)
    if not (paired and link and override):
        return None
    reporting.fetch_source_report(project)
    problems = [*file_sync_problems(project, paired)] if link.files else []
    with cluster.connected(node) as session:
        verifiers: dict[str, str] = dict(session.execute(_VERIFIERS).fetchall())
    stack = Stack(project.spec.name, paired, override, cluster.runtime.containers(node))
    stack_problems, is_password_checked = stack.examine(verifiers)
    if stale := service_images.ServiceImages(project, cluster.runtime.containers(node)).stale():
        hint = service_images.stale_hint(stale, paired) if link.files else f"{follow_command(paired)} --files"
        problems.append(Problem("image", service_images.stale_message(stale, paired), hint))
    return Readiness(
        copies_files=link.files,
        problems=(*problems, *stack_problems),
        is_password_checked=is_password_checked,
        are_images_compared=bool(running_services.read_source(project.records)),
        uncopied=tuple(coverage.unsyncable_mounts(project)),
    )


def file_sync_problems(project: Project, paired: Pairing) -> Iterator[Problem]:
    """Yield the problems of the file sync: outdated files, held deletions, and mounts that are not synced."""
    now = time.time()
    status = sync_status.read_for_term(project.records, paired.term) or FileSyncStatus(term=paired.term, since=now)
    report = FilesReport(state=status, container=sync_status.container_name(project.spec.name), at=now)
    for finding in (
        [findings.outdated_finding(paired, report)] if status.copied_at is None else findings.problems(paired, report)
    ):
        yield Problem("files", finding.message, finding.hint)
    for finding in coverage.follower_findings(project, paired):
        if finding.code == coverage.NOT_COPIED:
            yield Problem("files", finding.message, finding.hint)


def refused_logins(cluster: Cluster, node: str, override: Override) -> list[logins.Login]:
    """Return the passwords in the application's files that this node does not accept."""
    with cluster.connected(node) as session:
        verifiers: dict[str, str] = dict(session.execute(_VERIFIERS).fetchall())
    found = logins.check_logins(compose_project.configuration(override.project), override.service, verifiers)
    return [each for each in found if not each.is_accepted]


class Stack:
    """The application's Compose project on the follower."""

    def __init__(self, cluster: str, paired: Pairing, override: Override, containers: Containers) -> None:
        self._cluster, self._pairing, self._override, self._containers = cluster, paired, override, containers

    def examine(self, verifiers: Mapping[str, str]) -> tuple[list[Problem], bool]:
        """Return the stack's problems, and whether a password was found to compare with the roles' verifiers."""
        if missing := [*self._missing_files()]:
            return missing, False
        try:
            config = compose_project.configuration(self._override.project)
        except CommandFailed as error:
            hint = (
                f"copy a missing file from {self._pairing.peer}, or set a missing variable; "
                f"{self._compose_hint('config -q')}"
            )
            return [Problem("compose", f"Compose cannot read the application's files: {error.message}", hint)], False
        problems = [
            *self._check_override(config),
            *self._check_images(config),
            *self._check_paths(config),
            *self._check_external(config),
        ]
        if self._override.service not in config["services"]:
            return problems, False
        found = logins.check_logins(config, self._override.service, verifiers)
        return [*problems, *(self._refused(each) for each in found if not each.is_accepted)], bool(found)

    def _missing_files(self) -> Iterator[Problem]:
        override, project = self._override, self._override.project
        for file in (*project.files, *project.env_files):
            is_created_by_haop = file == override.file and not override.copy
            if not is_created_by_haop:
                yield from self._check_path(file, "Compose")

    def _check_override(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        named = config["services"].get(self._override.service, {}).get("labels", {}).get(ADOPTED_SERVICE_OF)
        if named != self._cluster:
            fault = f"leads to the cluster {named}" if named else "is missing"
            hint = f"write it again: {follow_command(self._pairing)} --files"
            if named:
                hint = f"delete the override from that file, and {hint}"
            yield Problem("lines", f"haop's override in {self._override.file} {fault}", hint)

    def _check_images(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        services = config["services"]
        images = {name: each.get("image") or f"{config['name']}-{name}" for name, each in services.items()}
        builders = {images[name]: name for name, each in services.items() if "build" in each}
        for image, name in {image: name for name, image in images.items()}.items():
            if self._containers.has_image(image):
                continue
            if image in builders:
                hint = self._compose_hint(f"build {builders[image]}")
            else:
                hint = f"pull it: docker pull {quote(image)}"
            hint = f"get the one that {self._pairing.peer} runs: {follow_command(self._pairing)} --files; or {hint}"
            yield Problem("image", f"the image {image} of {name} is not on this machine", hint)

    def _check_paths(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        """Yield a problem for each missing path of a bind mount, secret or config.

        Docker would put an empty folder in place of a missing bind source.
        """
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
            yield from self._check_path(path.replace("$$", "$"), user)

    def _check_path(self, path: str, user: str) -> Iterator[Problem]:
        try:
            Path(self._override.project.folder, path).stat()
        except PermissionError:  # Docker may look into a folder that the operator may not
            return
        except OSError as error:
            hint = (
                f"create it, or copy it from {self._pairing.peer}; to let haop copy a new folder: haop follow --files"
            )
            yield Problem("path", f"{user} needs {path}: {error.strerror}", hint)

    def _check_external(self, config: Mapping[str, Any]) -> Iterator[Problem]:
        for key, volume in config.get("volumes", {}).items():
            if volume.get("external") and not volumes.exists(self._containers.client, volume["name"]):
                yield _not_created("volume", volume["name"], is_own=key == adopted_service.VOLUME)
        for key, network in config.get("networks", {}).items():
            if network.get("external") and not self._containers.have_networks(network["name"]):
                yield _not_created("network", network["name"], is_own=key == override_text.NETWORK)

    def _refused(self, login: logins.Login) -> Problem:
        message = f"the database does not accept the password that {login.service} has in {login.variable}"
        hint = (
            f"put the password that works on {self._pairing.peer} into the application's files on both machines; "
            "haop status names files that were edited here"
        )
        return Problem("password", message, hint)

    def _compose_hint(self, arguments: str) -> str:
        command = start_command.command(self._override).removesuffix("up --detach")
        return f"in {self._override.project.folder}, run: {command}{arguments}"


def _not_created(kind: str, name: str, *, is_own: bool) -> Problem:
    hint = only_up("create it") if is_own else f"start the stack that it belongs to, or: docker {kind} create {name}"
    return Problem(kind, f"the external {kind} {name} does not exist", hint)
