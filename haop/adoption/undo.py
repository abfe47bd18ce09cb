"""`haop adopt --undo`: returns to the single container, with all data written since the adoption."""

import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.adoption import container, override
from haop.adoption.container import OldContainerClient, connect_client
from haop.adoption.record import AdoptedVolume, OldContainer, OldServer, Record
from haop.cluster import Cluster
from haop.engines.base import ignore_event
from haop.errors import CommandFailed, HaopError, Refused
from haop.model.config.spec import node_image
from haop.operations import down, switchover, up
from haop.postgres.connection import query
from haop.postgres.roles import READER
from haop.project.audit import audited
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_START_SECONDS = 120.0


def plan(cluster: Cluster) -> Record:
    """The adoption to undo. Changes nothing.

    Raises:
        Refused: the cluster was not adopted, or its volume, container or Compose project is gone.
    """
    root, spec = cluster.project.root, cluster.project.spec
    if not (state := Record.read(root)):
        raise Refused(f"the cluster in {root} was not made by haop adopt")
    if spec.adopted.get("db1") != state.taken.volume:
        hint = f'give db1 volume = "{state.taken.volume}" in haop.toml again, then: haop up'
        raise Refused(f"db1 no longer has the adopted volume {state.taken.volume}", hint=hint)
    if state.released and (running := [*cluster.engine.observe().reachable]):
        message = f"{running[0].name} was started after an interrupted haop adopt --undo, and may have newer data"
        raise Refused(message, hint="save what you need with pg_dump; then haop down, haop adopt --undo")
    if (compose_override := state.override) and Path(compose_override.project.folder).resolve() != root.parent:
        hint = "give the folder its former name"
        raise Refused(f"the Compose project was adopted in {compose_override.project.folder}, and has moved", hint=hint)
    if not state.override:
        with connect_client() as docker:
            try:
                docker.find(state.id)
            except Refused as error:
                hint = "create a container on a new volume, and restore a pg_dumpall into it"
                raise Refused(f"the old container {state.container} no longer exists", hint=hint) from error
    return state


def execute(cluster: Cluster, state: Record, progress: Progress) -> Path:
    """Return the volume to the old container. The standbys are deleted only after the old server answers.

    Returns:
        The new name of the project's folder.

    Raises:
        HaopError: a step failed; the same command resumes from there.
    """
    root, spec = cluster.project.root, cluster.project.spec
    with audited(cluster.project, "adopt --undo") as outcome, connect_client() as docker:
        outcome.detail = f"{state.container}, volume {state.taken.volume}"
        if not state.released:
            if state.moved:
                _move_primary_to_adopted_node(cluster, progress)
            down.down(cluster, progress, volumes=False, report=lambda _: None)
            state = state.save(root, released=True)
        with progress.step(f"move the data back in {state.taken.volume}"):
            slots = [*(node.slot for node in spec.nodes), *(s for each in spec.sidecars.values() for s in each.slots)]
            try:
                docker.move_back(node_image(spec), state.taken, slots)
            except Refused as error:  # the volume is unchanged
                state.save(root, released=False)
                again = "haop up, then haop adopt --undo" if state.moved else "complete the adoption, then undo it"
                raise HaopError(error.message, hint=again) from error
        with progress.step(f"start {state.container}"):
            old, server = _start(docker, state)
        if AdoptedVolume.of(old.mounts, server.data, server.major) != state.taken:
            raise HaopError(
                f"{old.name} runs, but not on the data in {state.taken.volume}; the standbys are kept",
                hint=f"mount it at {state.taken.mount} as before, with the same PGDATA; then: haop adopt --undo",
            )
        with progress.step("drop haop's roles, delete the standbys"):
            secrets = cluster.secrets
            created = next((account.name for account in state.accounts if account.made), None)
            docker.drop_roles(
                old, (secrets.replication_user, secrets.rewind_user, secrets.monitor_user, READER), created
            )
            if state.override:
                docker.remove_volume(f"{state.override.project.name}_haop-empty")
            if cluster.project.stack.exists():
                cluster.runtime.down(volumes=True, report=lambda _: None)
    # The folder has the user's settings, the passwords of backups and the audit trail; its name must be free again.
    shutil.rmtree(cluster.project.stack, ignore_errors=True)
    (root / "haop.toml").rename(root / "haop.toml.undone")
    return root.rename(root.with_name(f"{root.name}.undone-{SYSTEM_CLOCK.now():%Y%m%dT%H%M%S}"))


def _move_primary_to_adopted_node(cluster: Cluster, progress: Progress) -> None:
    status = cluster.engine.observe()
    if not status.primary and [node.name for node in status.nodes if cluster.may_be_primary(node.name)] == ["db1"]:
        return  # it has the newest data, and may be unable to start
    if not status.primary or (status.primary.name != "db1" and not status.streams("db1")):
        status = up.up(cluster, progress).status
    if not status.primary or status.primary.name != "db1":
        switchover.execute(cluster, switchover.plan(cluster, "db1"), progress, ignore_event)


def _start(docker: OldContainerClient, state: Record) -> tuple[OldContainer, OldServer]:
    if compose_override := state.override:
        override.remove(compose_override)
        files = [file for file in compose_override.project.files if Path(file).exists()]
        try:
            container.start(replace(compose_override.project, files=files), compose_override.service)
        except CommandFailed as error:
            raise HaopError(error.message, hint="remove the cause, then complete it: haop adopt --undo") from error
    else:
        docker.start(state.id, state.restart)

    def answering() -> tuple[OldContainer, OldServer] | None:
        with suppress(HaopError):
            old = (
                docker.find(compose_override.service, Path(compose_override.project.folder))
                if compose_override
                else docker.find(state.id)
            )
            return old, docker.query_server(old, query("adoption/adopt"))
        return None

    return wait_until(
        answering,
        deadline=_START_SECONDS,
        pause=0.2,
        waiting_for=f"{state.container} to answer",
        hint=f"see why: docker logs {state.container}; then: haop adopt --undo",
    )
