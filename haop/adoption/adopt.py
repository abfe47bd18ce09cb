"""`haop adopt`: an existing container's database becomes the first node of a cluster, without copying its data.

All slow steps run while the old server still runs: images, containers, a rehearsal, roles. Until it is stopped, the
adoption can be abandoned: the project's folder is new, and the old server only has a few more roles. A version
that is too old for a cluster is copied instead: see `dump.py`.
"""

import json
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from haop.adoption import accounts, dump, findings, override_setup, placeholder_volume, plan, problems, proof, undo
from haop.adoption.container import OldContainerClient, connect_client
from haop.adoption.facts import Adoption
from haop.adoption.outage import AdoptionOutage
from haop.application import adoption_record, compose_project, override_file, override_refresh
from haop.application.adoption_record import AdoptionRecord
from haop.cluster import Cluster, row_counters
from haop.docker.containers import Containers
from haop.endpoint.config import PrimaryEndpoint
from haop.errors import HaopError, Refused
from haop.model.config.spec import node_image
from haop.model.finding import Finding
from haop.model.hint import Hint, commands_of
from haop.model.service import State
from haop.operations import placement, status, up
from haop.operations.apply import apply
from haop.operations.init import write_project
from haop.project import CONFIG, ENV, STACK, guard_hold, identity, load, locks, migration
from haop.project.audit import audited
from haop.project.placement import NotPlaced
from haop.runtimes.compose.preflight import PullFailed, check_settings
from haop.state.core import replacement
from haop.state.record import DOT_HAOP
from haop.system.alongside import alongside
from haop.system.clock import SYSTEM_CLOCK
from haop.system.programs import defer_signals
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated

_ENDPOINT = PrimaryEndpoint.name
_OUTAGES = {"no-primary", "application-refused", "endpoint-refused", "service-replaced"}


def execute(
    folder: Path, adoption: Adoption | AdoptionRecord, progress: Progress, passwords: Sequence[str] = ()
) -> status.Assessment:
    """Adopt the database and start the cluster; steps that an interrupted call has completed are skipped.

    Args:
        folder: the project's folder.
        adoption: the plan, or the record of the interrupted call.
        progress: reports each step.
        passwords: the passwords of --passfile.

    Raises:
        Refused: the rehearsal failed; nothing is left of the project.
        HaopError: a step failed, and the same command resumes from there; or the adoption was undone.
    """
    state = _write(folder, adoption) if isinstance(adoption, Adoption) else adoption
    if state.released:
        raise Refused("haop adopt --undo was interrupted", hint=Hint("complete it: haop adopt --undo", "adopt"))
    cluster = Cluster.of(load(folder))
    migration.run(cluster.project)
    try:
        try:
            return _execute(placement.for_up(cluster, progress), state, progress, passwords)
        except NotPlaced as error:
            return _execute(placement.store(cluster, error.instead), state, progress, passwords)
    except _RehearsalFailed as error:
        _abandon(cluster, state)
        message = f"the rehearsal failed, and {state.container} is unchanged: {error.message}"
        raise Refused(
            message, hint=error.hint or Hint("remove the cause, then run haop adopt again", "adopt")
        ) from error


class _RehearsalFailed(HaopError):
    """The old server has not been changed or stopped."""


class _Undone(HaopError):
    """The single container runs again."""


def _execute(
    cluster: Cluster, state: AdoptionRecord, progress: Progress, passwords: Sequence[str]
) -> status.Assessment:
    project, folder = cluster.project, cluster.project.root
    with (
        locks.held(project, "adopt"),
        guard_hold.hold_until_primary(project),
        _resumable(folder, state),
        connect_client() as docker,
    ):
        try:
            with ExitStack() as watch, audited(project, "adopt", node="db1") as outcome:
                outage = AdoptionOutage(cluster, docker, progress)
                if not state.moved:
                    watch.enter_context(outage.ended_on_error(proof.Failed, _RehearsalFailed, NotPlaced))
                outcome.detail = f"{state.container}, volume {state.taken.volume}"
                is_resumed = state.moved and not state.done
                # `_take_over` applies the cluster. Then only the record changes, and that of the home decides.
                is_staged = not (state.moved or project.placement.no_home)
                with closing(proof.ClientContainer(cluster, state)) as client:
                    state = _take_over(
                        cluster, state, docker, progress, passwords, client=client, before_switch=outage.switch
                    )
                    if not state.done:
                        replacement.begin(project, replacement.ADOPT, statistics=bool(state.dump))
                    with alongside(client.close):
                        assessment = up.up(cluster, progress, is_staged=is_staged)
                outcome.detail = "; ".join([outcome.detail, *assessment.warnings])
                if is_resumed:
                    _verify_resumed(cluster, state, progress)
                elif state.dump and not state.done:
                    state = replace(state, dump=replace(state.dump, counters=row_counters.identity(cluster)))
        except proof.Failed as error:
            raise _undone(cluster, progress, error) from error
        state = state.save(folder, done=True)
        if state.override and not state.is_marked:
            placeholder_volume.mark(cluster, state)
        with alongside(lambda: _remember_image(cluster, state)):
            apply(Cluster.of(load(folder)), NO_PROGRESS, {})  # the applied copy has the record, for `haop join`
    return assessment


def _remember_image(cluster: Cluster, state: AdoptionRecord) -> None:
    """So that `haop status` need not ask Compose."""
    if state.override:
        findings.declared_image(cluster.project, state.override)


def _take_over(
    cluster: Cluster,
    state: AdoptionRecord,
    docker: OldContainerClient,
    progress: Progress,
    passwords: Sequence[str],
    *,
    client: proof.ClientContainer,
    before_switch: Callable[[], None],
) -> AdoptionRecord:
    """All steps until the application works with db1.

    Raises:
        proof.Failed: it does not, and the adoption can be undone without a loss.
    """
    folder, is_first = cluster.project.root, not state.moved
    if state.dump and is_first:
        state = _restore(cluster, state, docker, progress, passwords)
    elif state.dump and not state.done:
        _require_unchanged(cluster, state, state.dump.checksum, hint=Hint("return to it: haop adopt --undo", "adopt"))
    elif not state.prepared:
        _prepare(cluster, state, docker, progress, passwords, client=client)
        state = state.save(folder, prepared=True)
    elif not state.moved:  # an older haop has not created them yet
        apply(cluster, progress)
        state = _with_present_container(state, docker).save(folder)
    if lines := state.override:
        override_refresh.provide_volume(cluster, progress)
        if not state.done:
            with progress.step(f"write {Path(lines.file).name}"):
                override_setup.install(lines, state.taken.volume)
    if not is_first:  # `haop up` decides which node is the primary by now
        if lines:
            with progress.step(f"start {lines.service}"):
                compose_project.start(lines.project, lines.service)
                cluster.runtime.containers(_ENDPOINT).exists(_ENDPOINT)  # finds the new container
                with suppress(HaopError):  # `haop up` reports an endpoint that does not run
                    proof.admit_clients(cluster)
        return state
    before = {} if state.dump else _settings(cluster, state, docker)
    asking = client.get()
    with defer_signals():  # the application has no database meanwhile
        state = _move(cluster, state, docker, progress)
        before_switch()
        return _switch(cluster, state, asking, before, progress)


def _with_present_container(state: AdoptionRecord, docker: OldContainerClient) -> AdoptionRecord:
    """After a failed attempt the old container has served again, and Compose may have replaced it since."""
    old = docker.find(state.container)
    has_data = not old.managed_by_haop and any(mount.source == state.taken.volume for mount in old.mounts)
    return replace(state, id=old.id) if has_data else state


def outages(assessment: status.Assessment) -> list[Finding]:
    """The findings with which the application cannot work."""
    return [
        each
        for each in assessment.findings
        if each.code in _OUTAGES or (each.code, each.node) == ("addon-down", _ENDPOINT)
    ]


def _write(folder: Path, adoption: Adoption) -> AdoptionRecord:
    identity.release(folder)
    if adoption_record.path(
        folder
    ).exists():  # a call was interrupted before it wrote haop.toml: its passwords are not in use yet
        for name in (".env", ".env.example"):
            (folder / name).unlink(missing_ok=True)
    state = adoption.first_record().save(folder)  # before haop.toml, which makes the folder a project
    write_project(folder, plan.files(adoption), adoption.protection)
    return state


def _prepare(
    cluster: Cluster,
    state: AdoptionRecord,
    docker: OldContainerClient,
    progress: Progress,
    passwords: Sequence[str],
    *,
    client: proof.ClientContainer,
) -> None:
    """Run every step that can be done, and can fail, while the old server still runs."""
    old, spec = docker.find(state.container), cluster.project.spec
    if not old.running:
        raise HaopError(
            f"{old.name} is not running", hint=Hint(f"docker start {old.name}, then run haop adopt again", "adopt")
        )
    if node_image(spec).startswith(f"haop-adopted-{spec.name}:"):
        docker.tag(old, node_image(spec))
    _rehearse(cluster, state, client, progress)
    with _ending_rehearsal(cluster, state), progress.step(f"create haop's roles in {old.name}, write a checkpoint"):
        server = docker.query_catalogue(old)
        known = plan.known_passwords(old, server, passwords)
        docker.run_script(old, accounts.script(cluster, state.accounts, server, known))
        docker.checkpoint(old)


def _rehearse(cluster: Cluster, state: AdoptionRecord, client: proof.ClientContainer, progress: Progress) -> None:
    """Create the images and containers, and try them. `_ending_rehearsal` must follow."""
    try:
        proof.remove_rehearsal(cluster, state)  # one that was interrupted
        with _blaming_settings(cluster), ExitStack() as on_error:
            apply(cluster, progress)
            on_error.callback(proof.remove_rehearsal, cluster, state)
            with progress.step("rehearse: a throwaway node and the endpoint, from the application's network"):
                proof.rehearse(cluster, state, client)
            on_error.pop_all()
    except NotPlaced:
        raise
    except HaopError as error:
        # The project is removed next, so it is no use to run a command in it, or to correct what was refused.
        is_refused = isinstance(error, Refused) and not isinstance(error, PullFailed)
        hint = None if is_refused or commands_of(error.hint) else error.hint
        raise _RehearsalFailed(error.message, hint=hint) from error


@contextmanager
def _blaming_settings(cluster: Cluster) -> Iterator[None]:
    """The throwaway node tries the image and the settings. If it fails, their own check names the cause better."""
    try:
        yield
    except HaopError:
        check_settings(cluster.runtime.containers("db1"), node_image(cluster.project.spec), cluster.settings())
        raise


@contextmanager
def _ending_rehearsal(cluster: Cluster, state: AdoptionRecord) -> Iterator[None]:
    """Remove the rehearsal's containers while the block runs; then create the real ones."""
    with alongside(lambda: proof.remove_rehearsal(cluster, state), cluster.runtime.prepare_create):
        yield
    apply(cluster, NO_PROGRESS)


def _abandon(cluster: Cluster, state: AdoptionRecord) -> None:
    """Remove all that haop has created."""
    folder = cluster.project.root
    with connect_client() as docker, tolerated("containers or volumes of the rehearsal may be left"):
        cluster.runtime.down(volumes=True, report=lambda _: None)
        if state.override:
            docker.remove_volume(placeholder_volume.name(state.override))
        if state.dump:
            docker.remove_volume(cluster.project.spec.application.volumes["db1"])
    for name in (STACK, DOT_HAOP):
        shutil.rmtree(folder / name, ignore_errors=True)
    for name in (CONFIG, ENV, f"{ENV}.example"):
        (folder / name).unlink(missing_ok=True)
    if [path.name for path in folder.iterdir()] == [".gitignore"]:
        shutil.rmtree(folder)


def _restore(
    cluster: Cluster, state: AdoptionRecord, docker: OldContainerClient, progress: Progress, passwords: Sequence[str]
) -> AdoptionRecord:
    """Stop the old container, and fill the volume of db1 from a dump. After Ctrl-C the old one runs again."""
    assert state.dump
    spec, root, old = cluster.project.spec, cluster.project.root, docker.find(state.container)
    containers = Containers(spec.name, cluster.secrets.cluster_id)
    planned = state.dump
    state = replace(state, id=old.id).save(root)  # Compose may have recreated it since an interruption
    if state.override:
        override_file.remove(state.override)
    docker.start(old.id, state.restart)  # if haop was killed
    old, server = docker.await_server(old.id)
    known = plan.known_passwords(old, server, passwords)
    if reasons := problems.of_server(old, server, len(spec.nodes), known):
        raise HaopError("; ".join(reason.message for reason in reasons), hint=reasons[0].hint)
    docker.create_volume(spec.application.volumes["db1"])
    with closing(proof.ClientContainer(cluster, state)) as client:
        _rehearse(cluster, state, client, progress)
        with _ending_rehearsal(cluster, state):
            client.close()
    if state.override:  # only to see that Compose accepts it; until the cluster has the data, the old service must work
        with defer_signals():
            override_setup.install(state.override, state.taken.volume)
            override_file.remove(state.override)
    old = docker.with_exact_image(old)
    transfer = dump.Transfer(containers=containers, spec=spec, old=old, server=server, taken=state.taken)
    try:
        with progress.step(f"stop {old.name}"):
            docker.stop(old.id)
        checksum = transfer.run(accounts.script(cluster, state.accounts, server, known), progress)
        _require_unchanged(cluster, state, checksum, hint=None)
    except KeyboardInterrupt:
        with defer_signals(), progress.step(f"start {old.name} again, with all its data"):
            docker.start(docker.find(old.name).id, state.restart)
        raise
    restored = replace(planned, checksum=checksum, since=SYSTEM_CLOCK.now().isoformat())
    return replace(state, dump=restored).save(root, prepared=True, moved=True)


def _require_unchanged(cluster: Cluster, state: AdoptionRecord, checksum: str, hint: str | None) -> None:
    spec = cluster.project.spec
    if dump.checksum(Containers(spec.name, cluster.secrets.cluster_id), spec, state.taken) != checksum:
        raise HaopError(f"{state.container} was started again after its stop, and may have newer data", hint=hint)


def _settings(cluster: Cluster, state: AdoptionRecord, docker: OldContainerClient) -> dict[str, str | None]:
    """The settings of a new session of the application on the old server, as far as its restart would keep them."""
    if not (old := docker.find(state.id)).running:  # an earlier call has stopped it
        return {}
    with ThreadPoolExecutor(1) as pool:
        answer = pool.submit(docker.ask, old, cluster.accounts.application, proof.settings_query(cluster.project.spec))
        pending = docker.query_catalogue(old).pending
    try:
        found = json.loads(answer.result())
    except HaopError:  # its pg_hba.conf may admit that role only from the network
        return {}
    return {name: value for name, value in found.items() if name not in pending}


def _move(cluster: Cluster, state: AdoptionRecord, docker: OldContainerClient, progress: Progress) -> AdoptionRecord:
    if state.moved:
        return state
    spec, taken = cluster.project.spec, state.taken
    cluster.runtime.stop("db1")  # after an interruption Docker may keep restarting it, without data
    with progress.step(f"stop {state.container}"):
        docker.stop(state.id)
    with progress.step(f"prepare volume {taken.volume}: move data from {taken.before} to {taken.after}"):
        docker.move(state.container, node_image(spec), taken, spec.name)
    return state.save(cluster.project.root, moved=True)


def _switch(
    cluster: Cluster, state: AdoptionRecord, client: proof.Client, before: Mapping[str, str | None], progress: Progress
) -> AdoptionRecord:
    """Start the first node and the endpoint, and connect as the application; its own clients wait meanwhile."""
    lines, runtime, services = state.override, cluster.runtime, cluster.services()
    held_until = 0.0  # without the override the application reaches db1 at its published port
    try:
        with progress.step(f"start db1{f' and {lines.service}' if lines else ''}"), ThreadPoolExecutor(1) as pool:
            node = pool.submit(runtime.start, services["db1"])
            if lines:
                compose_project.create(lines.project, lines.service)
                held_until = proof.hold_clients(client)
                compose_project.start(lines.project, lines.service)
            else:
                runtime.start(services[_ENDPOINT])
            node.result()
        with progress.step(f"connect as {cluster.project.spec.owner}, compare the settings"):
            proof.verify(cluster, state, client, before)
    except HaopError as error:
        if state.dump:  # its old volume gets none of the commits that were made since
            has_run = bool(held_until) and runtime.state(_ENDPOINT).state is State.RUNNING
            if lines:
                runtime.kill(_ENDPOINT)
            if not lines or (has_run and SYSTEM_CLOCK.now().timestamp() >= held_until):
                hint = Hint(
                    "clients may have written meanwhile; see: haop status; to return without that: haop adopt --undo",
                    "adopt",
                )
                raise HaopError(error.message, hint=hint) from error
        raise proof.Failed(error.message) from error
    if lines:
        proof.admit_clients(cluster)
    return state


def _verify_resumed(cluster: Cluster, state: AdoptionRecord, progress: Progress) -> None:
    """Clients may have written since the interruption, so a failure undoes nothing."""
    try:
        with (
            progress.step(f"connect as {cluster.project.spec.owner}"),
            closing(proof.ClientContainer(cluster, state)) as client,
        ):
            proof.verify(cluster, state, client.get(), {})
    except proof.Failed as error:
        raise HaopError(error.message, hint=Hint("see: haop status; to go back: haop adopt --undo", "adopt")) from error


def _undone(cluster: Cluster, progress: Progress, error: HaopError) -> HaopError:
    state = AdoptionRecord.read(cluster.project.root)
    assert state
    try:
        with defer_signals():
            undo.execute(cluster, state, progress)
    except HaopError as second:
        both = _Undone(
            f"{error.message}; then the return failed: {second.message}", hint=Hint("haop adopt --undo", "adopt")
        )
        for note in getattr(second, "__notes__", ()):  # whether the database runs
            both.add_note(note)
        return both
    message = f"the adoption was undone, and {state.container} runs as before: {error.message}"
    return _Undone(message, hint=Hint("remove the cause, then run haop adopt again", "adopt"))


@contextmanager
def _resumable(folder: Path, state: AdoptionRecord) -> Iterator[None]:
    """Turn refusals into errors, because something was changed, and add a hint on how to resume."""
    try:
        yield
    except (_RehearsalFailed, _Undone, NotPlaced):
        raise
    except HaopError as error:
        hint = "run it again to resume: " + state.command(folder)
        if error.hint and "adopt" in commands_of(error.hint):
            hint = error.hint
        elif error.hint:
            hint = error.hint + "; then " + hint
        kind = HaopError if isinstance(error, Refused) else type(error)
        raise kind(error.message, hint=hint) from error
