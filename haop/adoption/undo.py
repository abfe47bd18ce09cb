"""`haop adopt --undo`: the single container again, with all data that were written since."""

import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.adoption import container, override
from haop.adoption.container import Foreign, foreign
from haop.adoption.record import OldContainer, OldServer, Record, Taken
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
        Refused: there is none, or what it needs is gone.
    """
    root, spec = cluster.project.root, cluster.project.spec
    if not (begun := Record.read(root)):
        raise Refused(f"the cluster in {root} was not made by haop adopt")
    if spec.adopted.get("db1") != begun.taken.volume:
        hint = f'give db1 volume = "{begun.taken.volume}" in haop.toml again, then: haop up'
        raise Refused(f"db1 no longer has the adopted volume {begun.taken.volume}", hint=hint)
    if begun.released and (running := [*cluster.engine.observe().reachable]):
        message = f"{running[0].name} was started after an interrupted haop adopt --undo, and may have newer data"
        raise Refused(message, hint="save what you need with pg_dump; then haop down, haop adopt --undo")
    if (lines := begun.override) and Path(lines.project.folder).resolve() != root.parent:
        hint = "give the folder its former name"
        raise Refused(f"the Compose project was adopted in {lines.project.folder}, and has moved", hint=hint)
    if not begun.override:
        with foreign() as docker:
            try:
                docker.find(begun.id)
            except Refused as error:
                hint = "create a container on a new volume, and restore a pg_dumpall into it"
                raise Refused(f"the old container {begun.container} no longer exists", hint=hint) from error
    return begun


def execute(cluster: Cluster, begun: Record, progress: Progress) -> Path:
    """Give the data back; the cluster's own copies are deleted only when the old service answers.

    Returns:
        The new name of the project's folder.

    Raises:
        HaopError: a step failed; the same command resumes from there.
    """
    root, spec = cluster.project.root, cluster.project.spec
    with audited(cluster.project, "adopt --undo") as outcome, foreign() as docker:
        outcome.detail = f"{begun.container}, volume {begun.taken.volume}"
        if not begun.released:
            if begun.moved:
                _move_primary_to_adopted_node(cluster, progress)
            down.down(cluster, progress, volumes=False, report=lambda _: None)
            begun = begun.save(root, released=True)
        with progress.step(f"move the data back in {begun.taken.volume}"):
            slots = [*(node.slot for node in spec.nodes), *(s for each in spec.sidecars.values() for s in each.slots)]
            try:
                docker.move_back(node_image(spec), begun.taken, slots)
            except Refused as error:  # the volume is unchanged
                begun.save(root, released=False)
                again = "haop up, then haop adopt --undo" if begun.moved else "complete the adoption, then undo it"
                raise HaopError(error.message, hint=again) from error
        with progress.step(f"start {begun.container}"):
            old, server = _start(docker, begun)
        if Taken.of(old.mounts, server.data, server.major) != begun.taken:
            raise HaopError(
                f"{old.name} runs, but not on the data in {begun.taken.volume}; the standbys are kept",
                hint=f"mount it at {begun.taken.mount} as before, with the same PGDATA; then: haop adopt --undo",
            )
        with progress.step("drop haop's roles, delete the standbys"):
            own = cluster.secrets
            made = next((account.name for account in begun.accounts if account.made), None)
            docker.drop_roles(old, (own.replication_user, own.rewind_user, own.monitor_user, READER), made)
            if begun.override:
                docker.remove_volume(f"{begun.override.project.name}_haop-empty")
            if cluster.project.stack.exists():
                cluster.runtime.down(volumes=True, say=lambda _: None)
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


def _start(docker: Foreign, begun: Record) -> tuple[OldContainer, OldServer]:
    if lines := begun.override:
        override.remove(lines)
        files = [file for file in lines.project.files if Path(file).exists()]
        try:
            container.start(replace(lines.project, files=files), lines.service)
        except CommandFailed as error:
            raise HaopError(error.message, hint="remove the cause, then complete it: haop adopt --undo") from error
    else:
        docker.start(begun.id, begun.restart)

    def answering() -> tuple[OldContainer, OldServer] | None:
        with suppress(HaopError):
            old = docker.find(lines.service, Path(lines.project.folder)) if lines else docker.find(begun.id)
            return old, docker.ask(old, query("adoption/adopt"))
        return None

    return wait_until(
        answering,
        deadline=_START_SECONDS,
        pause=0.2,
        waiting_for=f"{begun.container} to answer",
        hint=f"see why: docker logs {begun.container}; then: haop adopt --undo",
    )
