"""The guard's part: it stops the cluster for a hand-over, fences a demoted one, and makes a former source follow."""

import json
import logging
import socket
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import asdict, replace
from typing import Any

from haop.addons.unreplicated.findings import for_switchover
from haop.addons.unreplicated.survey import survey
from haop.application import stopping
from haop.clients.postgres import control
from haop.core.cluster import Cluster
from haop.core.engines import work
from haop.core.project import guard_hold, locks, unfinished
from haop.core.project.audit import audited, record
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Divergence, Pairing, Stage
from haop.errors import HaopError, Refused
from haop.model.application_report import ServicesReport
from haop.model.config.sidecar import LINK
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.status import Reachable
from haop.steps.follow import announcement, config_merge, divergence, passwords
from haop.steps.follow.application import reporting
from haop.steps.follow.application.lease import Lease
from haop.steps.follow.follower import stop_source_services
from haop.steps.follow.records import GUARD_SOCKET
from haop.steps.peer import channel
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_LOG = logging.getLogger("haop.guard")
_PAUSE_SECONDS, _ACTION_SECONDS = 0.5, 10.0
_LEND_SECONDS = _REPORT_SECONDS = 4.0
_LOGICAL_SLOTS = "FROM pg_replication_slots WHERE slot_type = 'logical'"


def supervise(cluster: Cluster, until: threading.Event) -> None:
    """Keep the cluster in line with the pairing's stage, and answer the link, until the event is set.

    The event is set here if the cluster's role has changed since the guard started.
    """
    project, reconciled, mirrored = cluster.project, None, None
    lent_at = reported_at = 0.0
    (path := GUARD_SOCKET.path(project.records)).unlink(missing_ok=True)
    with closing(socket.socket(socket.AF_UNIX)) as listener, closing(Lease(project)) as lease:
        listener.bind(str(path))
        listener.listen()
        listener.settimeout(_PAUSE_SECONDS)
        while not until.is_set() and (paired := pairing.read(project.records)):
            if paired != mirrored:
                pairing.copy_to_mirror(project.records)
                mirrored = paired
            if paired != reconciled and _reconcile_stage(cluster, paired):
                reconciled = paired
            if paired.stage is Stage.FOLLOWER:
                with suppress(OSError):
                    config_merge.advance_merge_base(project)
                if time.monotonic() - lent_at > _LEND_SECONDS:
                    lent_at = time.monotonic()
                    with tolerated("the node may lack the source's passwords", HaopError, OSError):
                        passwords.update_node_passfile(cluster)
            if time.monotonic() - reported_at > _REPORT_SECONDS:
                reported_at = time.monotonic()
                with tolerated("the application's images were not examined", HaopError, OSError):
                    reporting.update_report(project, paired, cluster.runtime.containers(LINK))
            lease.reconcile_application(paired.stage)
            announcement.announce_work(project)
            if paired.stage.has_one_node != project.spec.follows:
                _LOG.info("the cluster has another role: the guard restarts")
                announcement.record_hand_over(project, paired)
                until.set()
            with suppress(TimeoutError):
                _serve(cluster, lease, listener.accept()[0])
    until.wait()


def fence(cluster: Cluster) -> list[str]:
    """Fence all nodes, and stop the services that write backups or serve clients. Returns the newly fenced nodes."""
    runtime = cluster.runtime
    assert runtime.data
    states = {node.name: runtime.state(node.name) for node in cluster.project.spec.nodes}
    due = [name for name, found in states.items() if found.state is not State.ABSENT]
    due = [name for name in due if not states[name].fenced or states[name].state is not State.STOPPED]
    for name in due:
        runtime.data.fence(name)
    stop_source_services(cluster, sidecars_only=True)
    return due


def complete_demotion(cluster: Cluster, progress: Progress) -> Divergence | None:
    """Fence a demoted cluster and save its diverged WAL, unless the guard has done so already.

    Returns the commits that only this cluster has; None if the cluster is not demoted.

    Raises:
        Refused: the other machine has not reported its primary, without which the divergence cannot be found.
    """
    project, paired = cluster.project, pairing.read(cluster.project.records)
    if not paired or paired.stage is not Stage.DEMOTED:
        return None
    fence(cluster)
    if paired.divergence or paired.is_ended:  # then the rewind keeps the WAL
        return paired.divergence
    if not (primary := divergence.peer_primary(project)):
        raise Refused(f"{paired.peer} has no primary yet", hint="see its state there: haop status")
    with progress.step("keep the WAL that only this machine has"):
        return divergence.save_wal(cluster, paired, primary)


def _reconcile_stage(cluster: Cluster, paired: Pairing) -> bool:
    """Fence, save WAL or follow, as the pairing's stage requires; return whether nothing is left to do."""
    project = cluster.project
    if paired.stage is Stage.SOURCE and paired.awaits_divergence:
        if found := divergence.record_peer_divergence(project, paired):
            record(project, "guard returned", f"{paired.peer} is fenced; {found.summary} had not arrived here")
        return False
    if paired.stage is Stage.DEMOTED:
        if fenced := fence(cluster):  # without the lock: no command may delay it
            record(project, "guard superseded", f"{paired.peer} was promoted; fenced {', '.join(fenced)}")
        if not paired.divergence and not project.spec.follows and (primary := divergence.peer_primary(project)):
            with guard_hold.guard_may_act(project) as allowed:
                if allowed and pairing.read(project.records) == paired:
                    divergence.save_wal(cluster, paired, primary)
        return paired.divergence is not None
    if paired.stage in {Stage.YIELDED, Stage.FOLLOWER}:
        with guard_hold.guard_may_act(project) as allowed:
            if allowed and pairing.read(project.records) == paired:
                (_start_as_follower if paired.stage is Stage.FOLLOWER else fence)(cluster)
            return allowed
    return True


def _start_as_follower(cluster: Cluster) -> None:
    """Stop the source's services, and start the fenced first node as a standby, as after a planned hand-over."""
    runtime, name = cluster.runtime, cluster.project.spec.nodes[0].name
    assert runtime.data
    stop_source_services(cluster)
    found = runtime.state(name)
    if found.fenced and found.state is State.STOPPED and not (found.needs_rebuild or runtime.data.rebuilding(name)):
        runtime.data.readmit(name)
        runtime.start(cluster.services()[name])
        record(cluster.project, "guard follow", f"started {name} as a standby of the other machine", node=name)


def _serve(cluster: Cluster, lease: Lease, connection: socket.socket) -> None:
    with connection, connection.makefile("rb") as stream, suppress(OSError, ValueError):
        connection.settimeout(_ACTION_SECONDS)
        request = json.loads(stream.readline(channel.LONGEST_LINE))
        try:
            answer = _answer(cluster, lease, request)
        except HaopError as error:
            answer = channel.refusal(error)
        connection.sendall(channel.encode_line(answer))


def _answer(cluster: Cluster, lease: Lease, request: Mapping[str, Any]) -> Mapping[str, Any]:
    project, paired = cluster.project, pairing.read(cluster.project.records)
    if request["ask"] == "keep":
        pairing.copy_to_mirror(project.records)
        return {}
    if not paired or paired.stage not in {Stage.SOURCE, Stage.YIELDED} or project.spec.follows:
        raise Refused("it does not take the writes", hint="see its state there: haop status")
    if request["ask"] == "services":
        report = reporting.update_report(project, paired, cluster.runtime.containers(LINK))
        return asdict(report or ServicesReport(term=paired.term))
    if request["ask"] == "keep-application-stopped":
        return lease.renew()
    if request["ask"] == "release-application":
        lease.end()
        return {"starts": paired.stage is Stage.SOURCE}
    return _answer_unless_busy(cluster, lease, paired, request)


def _answer_unless_busy(
    cluster: Cluster, lease: Lease, paired: Pairing, request: Mapping[str, Any]
) -> Mapping[str, Any]:
    project = cluster.project
    if running := locks.command_record(project):
        raise Refused(f"haop {running.get('command')} is running there", hint="wait for its end")
    unfinished.require_allowed(project, "promote", changing=True)
    if request["ask"] == "stop-application":
        return lease.begin()
    if request["ask"] == "yield":
        with guard_hold.acquire_for_guard(project, _ACTION_SECONDS):
            if request.get("needs_lease"):
                lease.require_unbroken()
            return _yield_writes(cluster, paired, accept_loss=not request["must_follow"])
    return {**_primary_state(cluster, paired, request), **_application_state(cluster)}


def _application_state(cluster: Cluster) -> Mapping[str, Any]:
    project = cluster.project
    if project.spec.application.service:
        with tolerated("a hand-over cannot stop the application"):
            return {"services": sorted({*stopping.running_services(project), *stopping.stopped_services(project)})}
    return {}


def _primary_state(cluster: Cluster, paired: Pairing, request: Mapping[str, Any]) -> Mapping[str, Any]:
    if not (primary := cluster.engine.observe().primary):
        return {"primary": None, "has_yielded": paired.stage is Stage.YIELDED}
    lsn = (
        work.prepare_hand_over(cluster.runtime, primary.name, cluster.accounts.admin)
        if request["ask"] == "prepare"
        else None
    )
    warnings = [*_unreplicated_warnings(cluster, primary)] if request["ask"] == "check" else []
    return {"primary": primary.name, "system": primary.server.system_identifier, "lsn": str(lsn), "warnings": warnings}


def _unreplicated_warnings(cluster: Cluster, primary: Reachable) -> Iterator[str]:
    """Yield warnings about what the other machine will lack, although it gets every commit."""
    try:
        found = survey(primary, [], cluster.accounts)
        yield from (each.message for each in for_switchover(cluster.project.spec, found))
        if settings := ", ".join(sorted(found.primary.settings)):
            yield f"ALTER SYSTEM is not replicated; write these settings into haop.toml: {settings}"
        with cluster.connected(primary.name) as session:
            if slots := [name for (name,) in session.execute(f"SELECT slot_name {_LOGICAL_SLOTS}")]:
                yield f"logical slots stay behind, so their consumers need a new copy: {', '.join(slots)}"
    except HaopError as error:
        yield f"unlogged tables and logical slots stay behind; they were not examined: {error.message}"


def _yield_writes(cluster: Cluster, before: Pairing, *, accept_loss: bool) -> Mapping[str, Any]:
    """Stop and fence the primary for a hand-over. Safe to repeat.

    Returns the position of the last WAL record, if the primary has shut down cleanly.
    """
    project, runtime = cluster.project, cluster.runtime
    assert runtime.data
    primary = cluster.engine.observe().primary
    if not (primary or accept_loss or before.stage is Stage.YIELDED):
        raise Refused(
            "it has no primary", hint=Hint("repair it there: haop up; or here: haop promote --accept-loss", "up")
        )

    def yielded(paired: Pairing) -> Pairing:
        if paired.stage is not Stage.SOURCE:
            return paired
        return replace(paired, stage=Stage.YIELDED, former_primary=primary.name if primary else None)

    with audited(project, "guard hand-over") as outcome:
        outcome.detail = f"stopped for haop promote on {before.peer}"
        former = pairing.update(project.records, yielded).former_primary
        if primary:
            with tolerated("the shutdown may wait for logical receivers"), cluster.connected(primary.name) as session:
                session.execute(f"SELECT pg_terminate_backend(active_pid) {_LOGICAL_SLOTS}")
            with tolerated(f"{primary.name} may not have shut down cleanly"):  # the control file decides
                cluster.engine.stop(primary.name)
        # Writes wait for the answer, so the standbys are fenced after it; only this guard could promote one.
        to_fence = [primary] if primary else project.spec.nodes
        for node in to_fence:
            if (found := runtime.state(node.name)).state is not State.ABSENT and not found.fenced:
                runtime.data.fence(node.name)
    ended = control.parse(runtime.data.read(former, control.PATH) or b"") if former else None
    if not (ended and ended.clean):
        return {"last": None}
    return {"last": str(ended.checkpoint), "timeline": ended.timeline, "system": ended.system}
