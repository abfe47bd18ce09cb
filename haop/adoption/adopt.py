"""`haop adopt`: an existing container's database becomes the first node of a cluster, without copying its data.

All slow steps run while the old server still runs: images, containers, roles. Until it is stopped, the
adoption can be abandoned: the project's folder is new, and the old server only has a few more roles. A version
that is too old for a cluster is copied instead: see `dump.py`.
"""

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from haop.adoption import accounts, container, dump, override, plan, problems, record
from haop.adoption.container import OldContainerClient, connect_client
from haop.adoption.record import Adoption, Record
from haop.cluster import Cluster
from haop.docker.containers import Containers
from haop.errors import HaopError, Refused
from haop.model.config.spec import node_image
from haop.operations import placement, render, status, up
from haop.operations.init import write_project
from haop.project import guard_hold, load, locks
from haop.project.audit import audited
from haop.runtimes.compose.preflight import check_settings
from haop.system.clock import SYSTEM_CLOCK
from haop.system.programs import defer_signals
from haop.system.progress import NO_PROGRESS, Progress
from haop.upgrade import databases


def execute(
    folder: Path, adoption: Adoption | Record, progress: Progress, passwords: Sequence[str] = ()
) -> status.Assessment:
    """Adopt the database and start the cluster; steps that an interrupted call has completed are skipped.

    Args:
        folder: the project's folder.
        adoption: the plan, or the record of the interrupted call.
        progress: reports each step.
        passwords: the passwords of --passfile.

    Raises:
        HaopError: a step failed; the same command resumes from there.
    """
    state = _write(folder, adoption) if isinstance(adoption, Adoption) else adoption
    if state.released:
        raise Refused("haop adopt --undo was interrupted", hint="complete it: haop adopt --undo")
    cluster = placement.for_up(Cluster.of(load(folder)), progress)
    project = cluster.project
    with (
        locks.held(project, "adopt"),
        guard_hold.hold(project, "adopt"),
        audited(project, "adopt", node="db1") as outcome,
        _resumable(folder, state),
        connect_client() as docker,
    ):
        outcome.detail = f"{state.container}, volume {state.taken.volume}"
        is_first = not state.moved
        if state.dump and is_first:
            state = _restore(cluster, state, docker, progress, passwords)
        elif state.dump and not state.done:
            _require_unchanged(cluster, state, state.dump.checksum, hint="return to it: haop adopt --undo")
        elif not state.prepared:
            _prepare(cluster, state, docker, progress, passwords)
            state = state.save(folder, prepared=True)
        elif not state.moved:  # an older haop has not created them yet
            _create(cluster, progress)
        if state.override:
            with progress.step(f"write {Path(state.override.file).name}"):
                override.write(state.override, state.taken.volume)
        with defer_signals():  # the application has no database during these steps
            state = _take_over(cluster, state, docker, progress, is_first=is_first)
        assessment = up.up(cluster, progress)
        if state.dump and not state.done:
            with progress.step("make statistics") as say:
                outcome.detail = "; ".join([outcome.detail, *databases.analyse(cluster, say)])
        state.save(folder, done=True)
        _create(Cluster.of(load(folder)), NO_PROGRESS)  # the applied copy has the record, for `haop join`
    return assessment


def is_complete(state: Record) -> bool:
    """Whether every step is done and the override is still in its file."""
    return state.done and not state.released and (not state.override or override.is_written(state.override))


def _write(folder: Path, adoption: Adoption) -> Record:
    if record.path(
        folder
    ).exists():  # a call was interrupted before it wrote haop.toml: its passwords are not in use yet
        for name in (".env", ".env.example"):
            (folder / name).unlink(missing_ok=True)
    state = Record.of(adoption).save(folder)  # before haop.toml, which makes the folder a project
    write_project(folder, plan.files(adoption), adoption.protection)
    return state


def _prepare(
    cluster: Cluster, state: Record, docker: OldContainerClient, progress: Progress, passwords: Sequence[str]
) -> None:
    """Run every step that can be done, and can fail, while the old server still runs."""
    old, spec = docker.find(state.container), cluster.project.spec
    if not old.running:
        raise HaopError(f"{old.name} is not running", hint=f"docker start {old.name}, then run haop adopt again")
    with progress.step("check settings, images and names"):
        if node_image(spec).startswith(f"haop-adopted-{spec.name}:"):
            docker.tag(old, node_image(spec))
        check_settings(Containers(spec.name, cluster.secrets.cluster_id), node_image(spec), cluster.settings())
    _create(cluster, progress)
    with progress.step(f"create haop's roles in {old.name}, write a checkpoint"):
        server = docker.query_server(old)
        known = plan.known_passwords(old, server, passwords)
        docker.run_script(old, accounts.script(cluster, state.accounts, server, known))
        docker.checkpoint(old)


def _create(cluster: Cluster, progress: Progress) -> None:
    render.refresh(cluster)
    cluster.runtime.create(cluster.services(), progress.step)


def _restore(
    cluster: Cluster, state: Record, docker: OldContainerClient, progress: Progress, passwords: Sequence[str]
) -> Record:
    """Stop the old container, and fill the volume of db1 from a dump. After any failure the old one runs again."""
    assert state.dump
    spec, root, old = cluster.project.spec, cluster.project.root, docker.find(state.container)
    containers = Containers(spec.name, cluster.secrets.cluster_id)
    planned = state.dump
    state = replace(state, id=old.id).save(root)  # Compose may have recreated it since an interruption
    if state.override:
        override.remove(state.override)
    docker.start(old.id, state.restart)  # if haop was killed
    old, server = docker.await_server(old.id)
    known = plan.known_passwords(old, server, passwords)
    if reasons := problems.of_server(old, server, len(spec.nodes), known):
        raise HaopError("; ".join(reason.message for reason in reasons), hint=reasons[0].hint)
    check_settings(containers, node_image(spec), cluster.settings())
    docker.create_volume(spec.adopted["db1"])
    _create(cluster, progress)
    if state.override:  # only to see that Compose accepts it; until the cluster has the data, the old service must work
        with defer_signals():
            override.write(state.override, state.taken.volume)
            override.remove(state.override)
    transfer = dump.Transfer(containers=containers, spec=spec, old=old, server=server, taken=state.taken)
    try:
        with progress.step(f"stop {old.name}"):
            docker.stop(old.id, old_image=True)
        checksum = transfer.run(accounts.script(cluster, state.accounts, server, known), progress)
        _require_unchanged(cluster, state, checksum, hint=None)
    except BaseException:
        with defer_signals(), progress.step(f"start {old.name} again, with all its data"):
            docker.start(docker.find(old.name).id, state.restart)
        raise
    restored = replace(planned, checksum=checksum, since=SYSTEM_CLOCK.now().isoformat())
    return replace(state, dump=restored).save(root, prepared=True, moved=True)


def _require_unchanged(cluster: Cluster, state: Record, checksum: str, hint: str | None) -> None:
    spec = cluster.project.spec
    if dump.checksum(Containers(spec.name, cluster.secrets.cluster_id), spec, state.taken) != checksum:
        raise HaopError(f"{state.container} was started again after its stop, and may have newer data", hint=hint)


def _take_over(
    cluster: Cluster, state: Record, docker: OldContainerClient, progress: Progress, *, is_first: bool
) -> Record:
    """Stop the old container, and start the first node on its data, with the endpoint in its place."""
    spec, taken, compose_override = cluster.project.spec, state.taken, state.override
    if not state.moved:
        with progress.step(f"stop {state.container}"):
            docker.stop(state.id)
        with progress.step(f"prepare volume {taken.volume}: move data from {taken.before} to {taken.after}"):
            docker.move(state.container, node_image(spec), taken, spec.name)
        state = state.save(cluster.project.root, moved=True)
    with (
        progress.step(f"start db1{f' and {compose_override.service}' if compose_override else ''}"),
        ThreadPoolExecutor(1) as pool,
    ):
        service = (
            pool.submit(container.start, compose_override.project, compose_override.service)
            if compose_override
            else None
        )
        if is_first:  # later `haop up` decides: another node may be the primary by then
            cluster.runtime.start(cluster.services()["db1"])
        if service:
            service.result()
    return state


@contextmanager
def _resumable(folder: Path, state: Record) -> Iterator[None]:
    """Turn refusals into errors, because something was changed, and add a hint on how to resume."""
    try:
        yield
    except HaopError as error:
        resume = f"run it again to resume: {state.command(folder)}"
        hint = f"{error.hint}; then {resume}" if error.hint and "haop adopt" not in error.hint else error.hint or resume
        kind = HaopError if isinstance(error, Refused) else type(error)
        raise kind(error.message, hint=resume if hint == "run haop adopt again" else hint) from error
