"""Puts restored data into the user's container, which is stopped only while files are renamed; see `swap.sh`."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path, PurePosixPath

from haop.application import compose_project
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.clients.docker import helpers, volumes
from haop.clients.postgres.connection import query
from haop.core.project.audit import record
from haop.core.runtimes.jobs import RunningJob, StepFailed
from haop.core.state.record import Damaged
from haop.core.state.records import replacement
from haop.errors import HaopError, Refused
from haop.model.config.container import NODE
from haop.model.config.spec import node_image
from haop.model.hint import Hint
from haop.steps.protect.records import ORIGIN, SWAP, Swap, Verdict
from haop.steps.protect.runtime import ContainerRuntime
from haop.steps.protect.server import is_running
from haop.steps.protect.setup import ServerFacts
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import shipped
from haop.system.programs import defer_signals
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_START_SECONDS = 60.0
_WORK_PREFIX = "pgsql_tmp_haop_"  # base backups skip names that begin with pgsql_tmp


def prepare(runtime: ContainerRuntime) -> None:
    """Move the data that a restore has left in haop's volume beside those that the container still serves."""
    try:
        with _cancelled_on_error(runtime):
            _fill(runtime)
    finally:
        helpers.remove_volume(runtime.stack.containers, runtime.staging_volume)


def replace_data(runtime: ContainerRuntime) -> None:
    """Start the container on the restored data. `resume` then moves the old data into a volume of their own.

    The present configuration files and passwords stay, unless the container has other data. The restore names those
    that differ, and gives the application's roles the passwords of its containers afterwards.
    """
    if volumes.exists(runtime.stack.containers.client, runtime.staging_volume):
        prepare(runtime)
    swap = SWAP.read(runtime.stack.project)
    assert swap, "the data are prepared"
    _complete(runtime, swap)


def resume(runtime: ContainerRuntime) -> None:
    """Complete an interrupted replacement of the data. Before its first rename it is cancelled instead.

    Until then the application may have gone on writing, for any time.
    """
    try:
        swap = SWAP.read(runtime.stack.project)
    except Damaged:
        SWAP.write(runtime.stack.project, swap := _swap_in_volume(runtime))
    if not swap:
        return
    if not volumes.exists(runtime.stack.containers.client, swap.volume):
        if swap.volume.startswith("/"):
            raise Refused(
                f"the folder {swap.volume} is missing", hint=Hint("mount its disk, or create it; then: haop up", "up")
            )
        SWAP.remove(runtime.stack.project)
    elif swap.is_over:
        _keep_old_data(runtime, swap)
    elif not _cancel(runtime, swap):
        _complete(runtime, swap)
        _keep_old_data(runtime, swap)


def _swap_in_volume(runtime: ContainerRuntime) -> Swap | None:
    """Return the replacement that the newest work folder in the data directory belongs to; None without such a folder.

    The folder's content tells how far the replacement has come. Only the present passwords are lost with the record.
    """
    swap = _new_swap(runtime)
    stamps = [
        name.removeprefix(_WORK_PREFIX) for name in _run(runtime, swap, "work_folders") if name.startswith(_WORK_PREFIX)
    ]
    return replace(swap, stamp=max(stamps)) if stamps else None


def _new_swap(runtime: ContainerRuntime) -> Swap:
    """Return a replacement of the container's data directory. A removed container is created again."""
    project, server = runtime.stack.project, runtime.server
    if not server.inspect() and (origin := ORIGIN.read_if_intact(project)):
        compose_project.create(ComposeProject(**origin.project), origin.service)
    runtime.check_image()
    if not (found := server.inspect()) or not (data := DataDirectory.of_container(found)):
        raise Refused(f"{project.spec.container} does not exist", hint="create it; then repeat this command")
    return Swap(volume=data.volume, path=data.path, stamp=f"{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}")


def _fill(runtime: ContainerRuntime) -> None:
    """Move the restored files into the container's volume, beside the data that it may still serve."""
    project, swap = runtime.stack.project, _new_swap(runtime)
    examined, inside = runtime.server.examine(), runtime.server.client()
    _require_no_other_server(runtime, swap)
    if examined.verdict is Verdict.OWN:
        with suppress(HaopError):  # `_complete` warns
            swap = replace(swap, verifiers=dict(ServerFacts.read(inside).verifiers))
    SWAP.write(project, swap)
    step = ("fill", inside.container.server_user, "" if examined.has_other_data else "yes")
    if "linked" in _run(runtime, swap, *step, other=runtime.staging_volume):
        _LOG.warning(
            "pg_wal is a link: the restored WAL goes into the data directory, and the old WAL stays where it is"
        )


@contextmanager
def _cancelled_on_error(runtime: ContainerRuntime) -> Iterator[None]:
    try:
        yield
    except HaopError, OSError, KeyboardInterrupt:
        with defer_signals(), tolerated("the restore could not be cancelled"):
            if swap := SWAP.read(runtime.stack.project):
                _cancel(runtime, swap)
            else:
                replacement.write(runtime.stack.project, None)
        raise


def _cancel(runtime: ContainerRuntime, swap: Swap) -> bool:
    """Give the container its own data back; return False if files have been renamed already."""
    if "begun" in (answer := _run(runtime, swap, "cancel")):
        return False
    SWAP.remove(runtime.stack.project)
    replacement.write(runtime.stack.project, None)
    _LOG.warning("the restore is cancelled, and the container has its own data")
    if "unblocked" in answer:
        _start(runtime, replace(swap, verifiers={}))
    return True


def _complete(runtime: ContainerRuntime, swap: Swap) -> None:
    with defer_signals(), _cancelled_on_error(runtime):  # the application has no database meanwhile
        if "blocked" in _run(runtime, swap, "block"):
            _stop(runtime, swap)
            _run(runtime, swap, "swap")
        if not (_start(runtime, swap) and swap.verifiers):
            _LOG.warning("the roles start with the passwords of the restored moment; set a later one with ALTER ROLE")
        SWAP.write(runtime.stack.project, replace(swap, is_over=True, verifiers={}))


def _require_no_other_server(runtime: ContainerRuntime, swap: Swap) -> None:
    """Refuse while another container runs PostgreSQL on the volume: its lock file does not work between containers."""
    found = runtime.server.inspect()
    for other in volumes.servers(runtime.stack.containers.client, swap.volume):
        if not found or other["Id"] != found["Id"]:
            raise Refused(
                f"{other['Names'][0][1:]} runs PostgreSQL on {swap.volume}", hint="stop it; then repeat this command"
            )


def _stop(runtime: ContainerRuntime, swap: Swap) -> None:
    """Stop the container with PostgreSQL's fast shutdown, whatever its stop signal; its restart policy stays."""
    _require_no_other_server(runtime, swap)
    if found := runtime.server.inspect():
        if found["State"]["Paused"]:
            runtime.server.containers.unpause(NODE)
        inside = runtime.server.client()
        inside.docker.shut_down(inside.container.id, inside.container.server_user)


def _start(runtime: ContainerRuntime, swap: Swap) -> bool:
    """Start the container, and give its roles the kept passwords. Return whether that has succeeded."""
    server, verifiers = runtime.server, json.dumps(swap.verifiers, ensure_ascii=False)

    def answers() -> bool:
        if not is_running(server.inspect()):  # a start by somebody else may have met the blocker a moment ago
            _require_no_other_server(runtime, swap)
            server.containers.start(NODE)
        with suppress(HaopError):  # it is starting; the wait reports one that never answers
            server.client().sql(query("steps/protect/passwords"), HAOP_VERIFIERS=verifiers)
            return True
        return False

    with tolerated("the container has not started"):  # the status fails the command
        return wait_until(answers, deadline=_START_SECONDS, pause=0.2, waiting_for="PostgreSQL to start")
    return False


def _keep_old_data(runtime: ContainerRuntime, swap: Swap) -> None:
    project = runtime.stack.project
    volume = runtime.old_data_prefix + swap.stamp
    try:
        is_kept = "kept" in _run(runtime, swap, "keep", other=volume)
        note = f"the old data are kept in a volume; to delete them: docker volume rm {volume}" if is_kept else ""
    except StepFailed as error:
        is_kept, folder = False, PurePosixPath(swap.path, _work_folder(swap))
        note = (
            f"the old data were not moved to a volume: {error.message}; they are in {swap.volume}, as "
            f"{folder}, until you delete that folder"
        )
    if not is_kept:
        helpers.remove_volume(runtime.stack.containers, volume)
    if note:
        _LOG.warning("%s", note)
        record(project, "keep old data", note, node=NODE)
    SWAP.remove(project)


def _work_folder(swap: Swap) -> str:
    return _WORK_PREFIX + swap.stamp


def _run(runtime: ContainerRuntime, swap: Swap, *step: str, other: str | None = None) -> list[str]:
    """Run a step of `swap.sh` in a temporary container, and return the lines that it prints."""
    parts = (shipped("templates") / "common/lib.sh", Path(__file__).with_name("swap.sh"))
    output = helpers.run_isolated(
        runtime.stack.containers,
        node_image(runtime.stack.spec),
        ("sh", "-c", "".join(part.read_text(encoding="utf-8") for part in parts), "swap.sh", *step),
        lambda _line: None,
        environment={"DATA": f"/volume/{swap.path}", "WORK": _work_folder(swap)},
        folders={},
        volumes_from=None,
        capabilities=("CHOWN", "DAC_OVERRIDE", "FOWNER"),
        writable={swap.volume: "/volume", **({other: "/other"} if other else {})},
    )
    return RunningJob(output).until()
