"""Keeps the lines of an adopted service up to date, and replaces its container where the old one does not do."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from haop.adoption import (
    application,
    copied_folder,
    findings,
    hand_over,
    override,
    override_refresh,
    placeholder_volume,
)
from haop.adoption.container import connect_client
from haop.adoption.record import Override, Record
from haop.cluster import Cluster
from haop.docker.containers import ADOPTED, GUEST
from haop.endpoint import adopted_service
from haop.endpoint.config import PrimaryEndpoint
from haop.endpoint.feature import FEATURE as ENDPOINT
from haop.errors import CommandFailed, HaopError
from haop.model.service import State
from haop.operations import render
from haop.project import STATE, claims, identity, replacement
from haop.project.records import ADOPTION
from haop.system import state_file
from haop.system.progress import Progress


def update_lines(cluster: Cluster, progress: Progress) -> bool:
    """Rewrite the lines in the Compose file if they are outdated; returns whether they were."""
    project = cluster.project
    if not ((lines := hand_over.lines_of(project)) and (before := override.written(lines))):
        return False
    current = _updated(cluster, lines, progress)
    if current != lines:
        hand_over.remember(project, current)
    # A deployment may run from a new checkout each time, which has the lines as they were committed.
    here = copied_folder.with_paths_in(project.root.parent, lines, project.root.name)
    if here.file != lines.file and override.named_folder(here) == project.root:
        _updated(cluster, here, progress)
    return current.text != before


def _updated(cluster: Cluster, lines: Override, progress: Progress) -> Override:
    current = override_refresh.of(cluster.project, lines)
    if current.text != override.written(lines):
        override_refresh.provide_volume(cluster, progress)
        with progress.step(f"update haop's lines in {os.path.relpath(lines.file, cluster.project.root.parent)}"):
            override.update(current)
    return current


def renew(cluster: Cluster, progress: Progress) -> None:
    """Replace a container of an earlier release, one with another version's pg_dump, or one of a renamed project."""
    project = cluster.project
    state = None if project.spec.hosts else Record.read(project.root)
    if (state and not state.done) or not ((lines := hand_over.lines_of(project)) and override.is_written(lines)):
        return
    has_new_lines = update_lines(cluster, progress)
    with connect_client() as docker:
        found = docker.of_service(lines)
        was_removed = not found and docker.application_runs(lines)  # else the stack is down on purpose
    is_lost = not found and replacement.pending(project)  # as after the loss of the machine
    if state and is_lost:
        start(cluster, progress)
    elif state and was_removed:
        start(cluster, progress)
        ENDPOINT.after_up(cluster, progress)
    elif found and _needs_replacement(cluster, lines, found["Labels"], has_new_lines=has_new_lines):
        with progress.step(f"replace the container of {lines.service}"):
            _replace(cluster, lines, progress, is_running=found["State"] == "running")
    if state and (is_lost or not state.is_marked):
        placeholder_volume.mark(cluster, replace(state, override=hand_over.lines_of(project)))


def renew_on_follower(cluster: Cluster, progress: Progress) -> None:
    """Create the container, so that a promotion only has to start it."""
    if not ((lines := hand_over.lines_of(cluster.project)) and override.is_written(lines)):
        return
    override_refresh.provide_volume(cluster, progress)
    found = cluster.runtime.containers(PrimaryEndpoint.name).inspect(PrimaryEndpoint.name)
    if update_lines(cluster, progress) or not found or adopted_service.SETTINGS not in found["Config"]["Labels"]:
        with progress.step(f"create the service {lines.service}"):
            if found and found["State"]["Running"]:
                ENDPOINT.stop(cluster)
                application.start(lines.project, lines.service)
            else:
                application.create(lines.project, lines.service)


def _needs_replacement(cluster: Cluster, lines: Override, labels: Mapping[str, str], *, has_new_lines: bool) -> bool:
    spec = cluster.project.spec
    if GUEST not in labels:  # it was started without the lines; a finding says so
        return False
    if adopted_service.SETTINGS not in labels or labels.get(ADOPTED) != lines.project.name:
        return True
    if spec.hosts:
        return False
    version = findings.clients_version(cluster)
    return version < spec.postgres or (has_new_lines and version > spec.postgres)


def _replace(cluster: Cluster, lines: Override, progress: Progress, *, is_running: bool) -> None:
    if cluster.project.spec.hosts and not is_running:  # a spare copy of the application
        application.create(lines.project, lines.service)
        return
    names = cluster.project.spec.application.sidecars
    with claims.claim(cluster.project, names):
        ENDPOINT.stop(cluster)
        application.start(lines.project, lines.service)
        for name in names:
            with suppress(HaopError):  # the next step reports a Docker that does not answer
                cluster.runtime.containers(name).exists(name)  # finds the new one
        ENDPOINT.after_up(cluster, progress)


def start(cluster: Cluster, progress: Progress, *, renews: bool = False) -> None:
    """Start the adopted service if it is stopped: only through it can haop see that the application works.

    With `renews`, Compose also replaces a running container whose configuration has changed.
    """
    state, name = Record.read(cluster.project.root), PrimaryEndpoint.name
    if not (state and state.override and override.is_written(state.override)):
        return
    if renews or cluster.runtime.state(name).state is not State.RUNNING:
        restore_files(cluster, progress)
        try:
            _start_container(cluster, state.override, progress)
        except CommandFailed:
            # Not beforehand: new lines may need a pull or a build, and a promotion must not depend on a registry.
            if not update_lines(cluster, progress):
                raise
            _start_container(cluster, state.override, progress)


def _start_container(cluster: Cluster, lines: Override, progress: Progress) -> None:
    with progress.step(f"start {lines.service}"):
        application.start(lines.project, lines.service)
        cluster.runtime.containers(PrimaryEndpoint.name).exists(PrimaryEndpoint.name)  # finds the new container


def restore_files(cluster: Cluster, progress: Progress) -> None:
    """Write this machine's files again, if they were overwritten from the other machine."""
    project = cluster.project
    if not identity.is_peer(project.records, identity.id_in(project.root)):
        return
    render.write_stack(cluster, progress)
    if not (path := project.records / ADOPTION).exists():  # 0.3.0 kept it only in the folder, and in the applied copy
        if not (content := cluster.runtime.applied_files().get(f"{STATE}/{ADOPTION}")):
            return
        state_file.replace(path, content)
    if (state := Record.read(project.root)) and state.override and override.is_written(state.override):
        override.put(state.override, state.override.text)
