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

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.application import adoption_record, compose_project, database_image, exposure, override_file, override_refresh
from haop.application.adoption_record import AdoptionRecord
from haop.clients.docker.containers import Containers
from haop.clients.postgres.connection import query
from haop.core.cluster import Cluster, row_counters
from haop.core.operations import placement, status, up
from haop.core.operations.apply import apply
from haop.core.operations.init import write_project
from haop.core.project import CONFIG, ENV, STACK, guard_hold, identity, load, locks, migration, private_folder
from haop.core.project.audit import audited
from haop.core.project.placement import PlacementFailed
from haop.core.runtimes.compose.preflight import PullFailed, check_settings
from haop.core.state.record import DOT_HAOP
from haop.core.state.records import replacement
from haop.errors import HaopError, Refused
from haop.model.config.spec import node_image
from haop.model.finding import Finding
from haop.model.hint import Hint, commands_of
from haop.model.service import State
from haop.steps.adoption import (
    accounts,
    dump,
    override_setup,
    placeholder_volume,
    plan,
    problems,
    undo,
    verification,
)
from haop.steps.adoption.container import OldContainerClient, connect_client
from haop.steps.adoption.facts import AdoptionPlan
from haop.steps.adoption.old_passwords import known_passwords
from haop.steps.adoption.outage import AdoptionOutage
from haop.system.alongside import alongside
from haop.system.clock import SYSTEM_CLOCK
from haop.system.programs import defer_signals
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated

_ENDPOINT = PrimaryEndpoint.name
_OUTAGES = {"no-primary", "application-refused", "endpoint-refused", "service-replaced"}


def execute(
    folder: Path, adoption: AdoptionPlan | AdoptionRecord, progress: Progress, passwords: Sequence[str] = ()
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
    record = _create_project(folder, adoption) if isinstance(adoption, AdoptionPlan) else adoption
    if record.released:
        raise Refused("haop adopt --undo was interrupted", hint=Hint("complete it: haop adopt --undo", "adopt"))
    cluster = Cluster.of(load(folder))
    migration.migrate_if_needed(cluster.project)
    try:
        try:
            return _execute(placement.for_up(cluster, progress), record, progress, passwords)
        except PlacementFailed as error:
            return _execute(placement.store(cluster, error.instead), record, progress, passwords)
    except _RehearsalFailed as error:
        if not record.was_protected:
            remove_resources(cluster, record)
            _remove_files(folder)
        message = f"the rehearsal failed, and {record.container} is unchanged: {error.message}"
        raise Refused(
            message, hint=error.hint or Hint("remove the cause, then run haop adopt again", "adopt")
        ) from error


class _RehearsalFailed(HaopError):
    """The rehearsal has failed, before the old server was changed or stopped."""


class _Undone(HaopError):
    """The adoption has failed, and haop has returned to the single container, or has tried to."""


def _execute(
    cluster: Cluster, record: AdoptionRecord, progress: Progress, passwords: Sequence[str]
) -> status.Assessment:
    project, folder = cluster.project, cluster.project.root
    with (
        locks.hold_project(project, "adopt"),
        guard_hold.hold_until_primary(project),
        _resumable(folder, record),
        connect_client() as docker,
    ):
        try:
            with ExitStack() as watch, audited(project, "adopt", node="db1") as outcome:
                outage = AdoptionOutage(cluster, docker, progress)
                if not record.moved:
                    watch.enter_context(
                        outage.ended_on_error(verification.VerificationFailed, _RehearsalFailed, PlacementFailed)
                    )
                outcome.detail = f"{record.container}, volume {record.taken.volume}"
                is_resumed = record.moved and not record.done
                # `_take_over` applies the cluster. Then only the record changes, and the one in the state
                # directory decides.
                is_staged = not (record.moved or project.placement.no_home)
                with closing(verification.ClientContainer(cluster, record)) as client:
                    record = _take_over(
                        cluster, record, docker, progress, passwords, client=client, before_switch=outage.switch
                    )
                    if not record.done:
                        replacement.begin(project, replacement.ADOPT, statistics=bool(record.dump))
                    with alongside(client.close):
                        assessment = up.up(cluster, progress, is_staged=is_staged)
                outcome.detail = "; ".join([outcome.detail, *assessment.warnings])
                if is_resumed:
                    _verify_resumed(cluster, record, progress)
                elif record.dump and not record.done:
                    record = replace(record, dump=replace(record.dump, counters=row_counters.identity(cluster)))
        except verification.VerificationFailed as error:
            raise _undo_after_failure(cluster, progress, error) from error
        record = record.save(folder, done=True)
        if record.override and not record.is_marked:
            placeholder_volume.mark(cluster, record)
        with alongside(lambda: _cache_declared_image(cluster, record)):
            apply(Cluster.of(load(folder)), NO_PROGRESS, {})  # `haop join` needs the applied record
    return assessment


def _cache_declared_image(cluster: Cluster, record: AdoptionRecord) -> None:
    """Cache the image that the adopted service declares, which spares `haop status` a run of Compose."""
    if record.override:
        with suppress(HaopError, OSError):  # only a cache; Compose reports its broken files
            database_image.declared_image(cluster.project, record.override)


def _take_over(
    cluster: Cluster,
    record: AdoptionRecord,
    docker: OldContainerClient,
    progress: Progress,
    passwords: Sequence[str],
    *,
    client: verification.ClientContainer,
    before_switch: Callable[[], None],
) -> AdoptionRecord:
    """Run the remaining steps until the application works with db1, and return the updated record.

    Raises:
        proof.VerificationFailed: the application does not work, and the adoption can be undone without a loss.
    """
    folder, is_first = cluster.project.root, not record.moved
    if record.dump and is_first:
        record = _dump_and_restore(cluster, record, docker, progress, passwords)
    elif record.dump and not record.done:
        _require_unchanged(cluster, record, record.dump.checksum, hint=Hint("return to it: haop adopt --undo", "adopt"))
    elif not record.prepared:
        _prepare(cluster, record, docker, progress, passwords, client=client)
        record = record.save(folder, prepared=True)
    elif not record.moved:  # an older haop has not created them yet
        apply(cluster, progress)
        record = _with_present_container(record, docker).save(folder)
    if override := record.override:
        override_refresh.fill_endpoint_volume(cluster, progress)
        if not record.done:
            with progress.step(f"write {Path(override.file).name}"):
                override_setup.install(override, record.taken.volume)
    if not is_first:  # `haop up` decides which node is the primary by now
        if override:
            with progress.step(f"start {override.service}"):
                compose_project.start(override.project, override.service)
                cluster.runtime.containers(_ENDPOINT).exists(_ENDPOINT)  # finds the new container
                with suppress(HaopError):  # `haop up` reports an endpoint that does not run
                    verification.admit_clients(cluster)
        return record
    before = {} if record.dump else _old_session_settings(cluster, record, docker)
    psql_client = client.get()
    with defer_signals():  # the application has no database meanwhile
        record = _move_data_directory(cluster, record, docker, progress)
        before_switch()
        return _switch(cluster, record, psql_client, before, progress)


def _with_present_container(record: AdoptionRecord, docker: OldContainerClient) -> AdoptionRecord:
    """Return the record with the current ID of the old container.

    After a failed attempt the old container has served again, and Compose may have replaced it since.
    """
    old = docker.find(record.container)
    has_data = not old.managed_by_haop and any(mount.source == record.taken.volume for mount in old.mounts)
    return replace(record, id=old.id) if has_data else record


def outage_findings(assessment: status.Assessment) -> list[Finding]:
    """Return the findings that mean that the application cannot use the database."""
    return [
        each
        for each in assessment.findings
        if each.code in _OUTAGES or (each.code, each.node) == ("addon-down", _ENDPOINT)
    ]


def _create_project(folder: Path, adoption: AdoptionPlan) -> AdoptionRecord:
    identity.forget_project_folder(folder)
    if adoption_record.path(
        folder
    ).exists():  # a call was interrupted before it wrote haop.toml: its passwords are not in use yet
        for name in (".env", ".env.example"):
            (folder / name).unlink(missing_ok=True)
    record = adoption.first_record().save(folder)  # before haop.toml, which makes the folder a project
    write_project(folder, plan.project_files(adoption), adoption.protection)
    exposure.carry_out(folder, adoption.secrets)
    return record


def _prepare(
    cluster: Cluster,
    record: AdoptionRecord,
    docker: OldContainerClient,
    progress: Progress,
    passwords: Sequence[str],
    *,
    client: verification.ClientContainer,
) -> None:
    """Run every step that can be done, and can fail, while the old server still runs."""
    old, spec = docker.find(record.container), cluster.project.spec
    if not old.running:
        raise HaopError(
            f"{old.name} is not running", hint=Hint(f"docker start {old.name}, then run haop adopt again", "adopt")
        )
    if node_image(spec).startswith(f"haop-adopted-{spec.name}:"):
        docker.tag(old, node_image(spec))
    _rehearse(cluster, record, client, progress)
    with _replacing_rehearsal(cluster, record), progress.step(f"create haop's roles in {old.name}, write a checkpoint"):
        server = docker.query_catalogue(old)
        known = known_passwords(old, server, passwords)
        docker.run_script(old, accounts.script(cluster, record.accounts, server, known))
        docker.checkpoint(old)


def _rehearse(
    cluster: Cluster, record: AdoptionRecord, client: verification.ClientContainer, progress: Progress
) -> None:
    """Create the images and containers, and try them. `_replacing_rehearsal` must follow."""
    try:
        verification.remove_rehearsal(cluster, record)  # one that was interrupted
        with _checking_settings_on_error(cluster), ExitStack() as on_error:
            apply(cluster, progress)
            on_error.callback(verification.remove_rehearsal, cluster, record)
            with progress.step("rehearse: a throwaway node and the endpoint, from the application's network"):
                verification.rehearse(cluster, record, client)
            on_error.pop_all()
    except PlacementFailed:
        raise
    except HaopError as error:
        # The project is removed next, so it is no use to run a command in it, or to correct what was refused.
        is_refused = isinstance(error, Refused) and not isinstance(error, PullFailed)
        hint = None if is_refused or commands_of(error.hint) else error.hint
        raise _RehearsalFailed(error.message, hint=hint) from error


@contextmanager
def _checking_settings_on_error(cluster: Cluster) -> Iterator[None]:
    """Check the image and the PostgreSQL settings if the block fails.

    That check names the cause better than the failure of the throwaway node does.
    """
    try:
        yield
    except HaopError:
        check_settings(cluster.runtime.containers("db1"), node_image(cluster.project.spec), cluster.settings())
        raise


@contextmanager
def _replacing_rehearsal(cluster: Cluster, record: AdoptionRecord) -> Iterator[None]:
    """Remove the rehearsal's containers while the block runs; then create the real ones."""
    with alongside(lambda: verification.remove_rehearsal(cluster, record), cluster.runtime.prepare_create):
        yield
    apply(cluster, NO_PROGRESS)


def remove_resources(cluster: Cluster, record: AdoptionRecord) -> None:
    """Remove the override and the Docker resources of an adoption whose old container still has the data."""
    if record.override and record.prepared:
        override_file.remove(record.override)
    with connect_client() as docker, tolerated("containers or volumes of the rehearsal may be left"):
        cluster.runtime.down(volumes=True, report=lambda _: None)
        if record.override:
            docker.remove_volume(placeholder_volume.name(record.override))
        if record.dump:
            docker.remove_volume(cluster.project.spec.application.volumes["db1"])


def _remove_files(folder: Path) -> None:
    private_folder.delete(folder)
    for name in (STACK, DOT_HAOP):
        shutil.rmtree(folder / name, ignore_errors=True)
    for name in (CONFIG, ENV, f"{ENV}.example"):
        (folder / name).unlink(missing_ok=True)
    if [path.name for path in folder.iterdir()] == [".gitignore"]:
        shutil.rmtree(folder)


def _dump_and_restore(
    cluster: Cluster, record: AdoptionRecord, docker: OldContainerClient, progress: Progress, passwords: Sequence[str]
) -> AdoptionRecord:
    """Stop the old container, and fill the volume of db1 from a dump. After Ctrl-C the old one runs again."""
    assert record.dump
    spec, root, old = cluster.project.spec, cluster.project.root, docker.find(record.container)
    containers = Containers(spec.name, cluster.secrets.cluster_id)
    planned = record.dump
    record = replace(record, id=old.id).save(root)  # Compose may have recreated it since an interruption
    if record.override:
        override_file.remove(record.override)
    docker.start(old.id, record.restart)  # if haop was killed
    old, server = docker.await_server(old.id)
    known = known_passwords(old, server, passwords)
    if reasons := problems.server_problems(old, server, len(spec.nodes), known):
        raise HaopError("; ".join(reason.message for reason in reasons), hint=reasons[0].hint)
    docker.create_volume(spec.application.volumes["db1"])
    with closing(verification.ClientContainer(cluster, record)) as client:
        _rehearse(cluster, record, client, progress)
        with _replacing_rehearsal(cluster, record):
            client.close()
    # Only to see that Compose accepts it; until the cluster has the data, the old service must work.
    if record.override:
        with defer_signals():
            override_setup.install(record.override, record.taken.volume)
            override_file.remove(record.override)
    old = docker.with_exact_image(old)
    transfer = dump.DumpTransfer(containers=containers, spec=spec, old=old, server=server, taken=record.taken)
    try:
        with progress.step(f"stop {old.name}"):
            docker.stop(old.id)
        checksum = transfer.run(accounts.script(cluster, record.accounts, server, known), progress)
        _require_unchanged(cluster, record, checksum, hint=None)
    except KeyboardInterrupt:
        with defer_signals(), progress.step(f"start {old.name} again, with all its data"):
            docker.start(docker.find(old.name).id, record.restart)
        raise
    restored = replace(planned, checksum=checksum, since=SYSTEM_CLOCK.now().isoformat())
    return replace(record, dump=restored).save(root, prepared=True, moved=True)


def _require_unchanged(cluster: Cluster, record: AdoptionRecord, checksum: str, hint: str | None) -> None:
    spec = cluster.project.spec
    if dump.checksum(Containers(spec.name, cluster.secrets.cluster_id), spec, record.taken) != checksum:
        raise HaopError(f"{record.container} was started again after its stop, and may have newer data", hint=hint)


def _old_session_settings(
    cluster: Cluster, record: AdoptionRecord, docker: OldContainerClient
) -> dict[str, str | None]:
    """Return the settings of a new application session on the old server, except those that a restart would change."""
    if not (old := docker.find(record.id)).running:  # an earlier call has stopped it
        return {}
    with ThreadPoolExecutor(1) as pool:
        answer = pool.submit(
            docker.ask, old, cluster.accounts.application, verification.settings_query(cluster.project.spec)
        )
        pending = docker.query_catalogue(old).pending
    try:
        found = json.loads(answer.result())
    except HaopError:  # its pg_hba.conf may admit that role only from the network
        return {}
    return {name: value for name, value in found.items() if name not in pending}


def _move_data_directory(
    cluster: Cluster, record: AdoptionRecord, docker: OldContainerClient, progress: Progress
) -> AdoptionRecord:
    if record.moved:
        return record
    spec, data_volume = cluster.project.spec, record.taken
    cluster.runtime.stop("db1")  # after an interruption Docker may keep restarting it, without data
    if record.was_protected and (old := docker.find(record.id)).running:
        with tolerated("the backups may lack the WAL of the adoption's time"):
            docker.run_script(old, (query("steps/adoption/archive_slot"), {}))
    with progress.step(f"stop {record.container}"):
        docker.stop(record.id)
    with progress.step(
        f"prepare volume {data_volume.volume}: move data from {data_volume.before} to {data_volume.after}"
    ):
        docker.move(record.container, node_image(spec), data_volume, spec.name)
    return record.save(cluster.project.root, moved=True)


def _switch(
    cluster: Cluster,
    record: AdoptionRecord,
    client: verification.PsqlClient,
    before: Mapping[str, str | None],
    progress: Progress,
) -> AdoptionRecord:
    """Start the first node and the endpoint, and connect as the application; its own clients wait meanwhile."""
    override, runtime, services = record.override, cluster.runtime, cluster.services()
    held_until = 0.0  # without the override the application reaches db1 at its published port
    try:
        with progress.step(f"start db1{f' and {override.service}' if override else ''}"), ThreadPoolExecutor(1) as pool:
            node = pool.submit(runtime.start, services["db1"])
            if override:
                compose_project.create(override.project, override.service)
                held_until = verification.hold_clients(client)
                compose_project.start(override.project, override.service)
            else:
                runtime.start(services[_ENDPOINT])
            node.result()
        with progress.step(f"connect as {cluster.project.spec.owner}, compare the settings"):
            verification.verify(cluster, record, client, before)
    except HaopError as error:
        if record.dump:  # its old volume gets none of the commits that were made since
            has_run = bool(held_until) and runtime.state(_ENDPOINT).state is State.RUNNING
            if override:
                runtime.kill(_ENDPOINT)
            if not override or (has_run and SYSTEM_CLOCK.now().timestamp() >= held_until):
                hint = Hint(
                    "clients may have written meanwhile; see: haop status; "
                    "to return without that: haop adopt --undo --accept-loss",
                    "adopt",
                )
                raise HaopError(error.message, hint=hint) from error
        raise verification.VerificationFailed(error.message) from error
    if override:
        verification.admit_clients(cluster)
    return record


def _verify_resumed(cluster: Cluster, record: AdoptionRecord, progress: Progress) -> None:
    """Verify that the application's role can connect after a resumed adoption.

    Clients may have written since the interruption, so a failure undoes nothing.
    """
    try:
        with (
            progress.step(f"connect as {cluster.project.spec.owner}"),
            closing(verification.ClientContainer(cluster, record)) as client,
        ):
            verification.verify(cluster, record, client.get(), {})
    except verification.VerificationFailed as error:
        raise HaopError(error.message, hint=Hint("see: haop status; to go back: haop adopt --undo", "adopt")) from error


def _undo_after_failure(cluster: Cluster, progress: Progress, error: HaopError) -> HaopError:
    record = AdoptionRecord.read(cluster.project.root)
    assert record
    try:
        with defer_signals():
            undo.execute(cluster, record, progress)
            if not record.was_protected:
                undo.set_folder_aside(cluster.project)
    except HaopError as second:
        both = _Undone(
            f"{error.message}; then the return failed: {second.message}", hint=Hint("haop adopt --undo", "adopt")
        )
        for note in getattr(second, "__notes__", ()):  # whether the database runs
            both.add_note(note)
        return both
    message = f"the adoption was undone, and {record.container} runs as before: {error.message}"
    return _Undone(message, hint=Hint("remove the cause, then run haop adopt again", "adopt"))


@contextmanager
def _resumable(folder: Path, record: AdoptionRecord) -> Iterator[None]:
    """Turn refusals into errors, because something was changed, and add a hint on how to resume."""
    try:
        yield
    except _RehearsalFailed, _Undone, PlacementFailed:
        raise
    except HaopError as error:
        hint = "run it again to resume: " + record.command(folder)
        if error.hint and "adopt" in commands_of(error.hint):
            hint = error.hint
        elif error.hint:
            hint = error.hint + "; then " + hint
        kind = HaopError if isinstance(error, Refused) else type(error)
        raise kind(error.message, hint=hint) from error
