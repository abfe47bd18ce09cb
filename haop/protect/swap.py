"""Puts restored data into the user's container, which is stopped only while files are renamed; see `swap.sh`."""

import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path, PurePosixPath

from haop.application import compose_project
from haop.application.compose_project import ComposeProject
from haop.docker import helpers, volumes
from haop.errors import HaopError, Refused
from haop.model.config.container import NODE
from haop.model.config.spec import node_image
from haop.postgres.connection import query
from haop.project.audit import record
from haop.protect import client
from haop.protect.records import ORIGIN, SWAP, Swap, Verdict
from haop.protect.runtime import ContainerRuntime
from haop.protect.server import is_running
from haop.protect.setup import ServerFacts
from haop.runtimes.jobs import RunningJob, StepFailed
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import shipped
from haop.system.programs import defer_signals
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_LOG = logging.getLogger(__name__)
_START_SECONDS = 60.0


def replace_data(runtime: ContainerRuntime) -> None:
    """Start the container on the data that a restore has left in haop's volume, and keep its old data in another.

    As in a cluster, the present configuration files and passwords stay, unless the container has other data.
    """
    project, server = runtime.stack.project, runtime.server
    if not server.inspect() and (origin := ORIGIN.read_if_intact(project)):
        compose_project.create(ComposeProject(**origin.project), origin.service)
    runtime.check_image()
    if not (found := server.inspect()) or not (data := client.data_location(found)):
        raise Refused(f"{project.spec.container} does not exist", hint="create it; then repeat this command")
    if others := [
        each["Names"][0][1:] for each in volumes.servers(server.containers.client, data[0]) if each["Id"] != found["Id"]
    ]:
        raise Refused(f"{others[0]} runs PostgreSQL on {data[0]}, too", hint="stop it; then repeat this command")
    examined, swap = server.examine(), Swap(volume=data[0], path=data[1], stamp=f"{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}")
    SWAP.write(project, swap)
    try:
        user = server.client().container.server_user
        _run(runtime, swap, "fill", user, "" if examined.has_other_data else "yes", other=runtime.staging_volume)
    except BaseException:
        with defer_signals():
            resume(runtime)
        raise
    verifiers: Mapping[str, str] = {}
    if examined.verdict is Verdict.OWN:
        with tolerated("the roles get the passwords that they had in the backup"):
            verifiers = ServerFacts.read(server.client()).verifiers
    _complete(runtime, replace(swap, is_decided=True), verifiers)


def resume(runtime: ContainerRuntime) -> None:
    """Complete an interrupted replacement of the data, or cancel it if the restored files were not yet in place."""
    if (swap := SWAP.read(runtime.stack.project)) and volumes.exists(runtime.stack.containers.client, swap.volume):
        if swap.is_decided:
            _complete(runtime, swap, {})
        else:
            _run(runtime, swap, "cancel")
    SWAP.remove(runtime.stack.project)


def _complete(runtime: ContainerRuntime, swap: Swap, verifiers: Mapping[str, str]) -> None:
    server = runtime.server
    with defer_signals():  # the application has no database meanwhile
        SWAP.write(runtime.stack.project, swap)
        if "blocked" in _run(runtime, swap, "block"):
            _stop(runtime)
            _run(runtime, swap, "swap")
        if server.inspect():
            _start(runtime, verifiers)
    _keep_old_data(runtime, swap)
    SWAP.remove(runtime.stack.project)


def _stop(runtime: ContainerRuntime) -> None:
    """Stop the container with PostgreSQL's fast shutdown, whatever its stop signal; its restart policy stays."""
    server = runtime.server
    if (found := server.inspect()) and found["State"]["Paused"]:
        server.containers.unpause(NODE)
    if found:
        inside = server.client()
        inside.docker.shut_down(inside.container.id, inside.container.server_user)


def _start(runtime: ContainerRuntime, verifiers: Mapping[str, str]) -> None:
    server = runtime.server

    def answers() -> bool:
        if not is_running(server.inspect()):  # a start by somebody else may have met the blocker a moment ago
            server.containers.start(NODE)
        with suppress(HaopError):  # it is starting; the wait reports one that never answers
            server.client().sql(query("protect/passwords"), HAOP_VERIFIERS=json.dumps(verifiers, ensure_ascii=False))
            return True
        return False

    with tolerated("the container has the restored data, but does not answer"):  # the status fails the command
        wait_until(answers, deadline=_START_SECONDS, pause=0.2, waiting_for="PostgreSQL to start")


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


def _work_folder(swap: Swap) -> str:
    return f"pgsql_tmp_haop_{swap.stamp}"  # base backups skip names that begin with pgsql_tmp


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
