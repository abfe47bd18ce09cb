"""The cluster's status and findings, as text or as JSON. Pure."""

import time
from collections.abc import Iterable, Iterator
from dataclasses import asdict, replace
from datetime import UTC, datetime
from typing import Any, NamedTuple

from rich.console import Group, RenderableType
from rich.text import Text

from haop.backup.config import archive_with_files
from haop.cli.output import Result, styled
from haop.cli.output.fitted_table import Column, FittedTable
from haop.core.operations.status import Assessment
from haop.core.state.records.pairing import Contact, Stage
from haop.model.application_report import FilesReport
from haop.model.config.sidecar import LINK
from haop.model.config.sidecar_roles import RunsGuard
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.health import Health, short_image
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.restore_limits import UNKNOWN_LIMIT, Reach, RestoreLimit, RestoreLimits
from haop.model.server import Role, format_version
from haop.model.service import ServiceState, State
from haop.model.status import NodeStatus, Reachable
from haop.model.text import elapsed, elapsed_seconds, one_line, seconds, size

STYLES = {Severity.ERROR: "red", Severity.WARNING: "yellow", Severity.INFO: "cyan"}
_ANSWER_STYLES = {OffsiteAnswer.PROVED: "green", OffsiteAnswer.NOT_YET_PROVED: "yellow", OffsiteAnswer.NO: "red"}
NODE_COLOURS = (
    "cyan",
    "magenta",
    "green",
    "blue",
    "yellow",
    "bright_red",
    "bright_cyan",
    "bright_magenta",
    "white",
)
_OF_A_STOP = {"no-primary", "unreachable", "addon-down"}
_NOTHING_YET = "no backup of this machine yet"  # a store may have those of a lost one
_CONTACT_SECONDS = 6  # the machines exchange reports every 2 s


class Headline(NamedTuple):
    """The verdict on a project: as a cell of `haop list`, and as the rest of a sentence that begins with its name."""

    word: str
    predicate: str
    colour: str


def headline(health: Health, restorable: RestoreLimits | None, *, follows: bool) -> Headline:
    """Return the verdict. A project without problems is "healthy" only if a backup is known to restore it."""
    if health is Health.DEGRADED:
        return Headline(health, f"is {health}", "yellow")
    if health is not Health.HEALTHY:
        return Headline(health, f"has {health}", "red")
    if follows:  # Its source takes the backups.
        return Headline("following", "is following", "green")
    limits = [*filter(None, (restorable.here, restorable.offsite))] if restorable else []
    if any(limit.until for limit in limits):
        return Headline(health, f"is {health}", "green")
    if all(limit.reach is Reach.NOTHING for limit in limits):
        return Headline("no backup", "is running, but nothing can be restored", "yellow")
    return Headline("running", "is running, but what can be restored is unknown", "yellow")


def status(spec: ClusterSpec, assessment: Assessment) -> RenderableType:
    """Return the verdict, the table of nodes, the sidecars, and the findings with the worst first.

    A protected container has what can be restored in place of the table.
    """
    findings = sorted(_shown(spec, assessment), key=lambda finding: list(Severity).index(finding.severity))
    lines = _cluster_lines(spec, assessment) if spec.managed_nodes else _protection_lines(spec, assessment)
    return Group(*lines, *map(finding_text, findings))


def finding_text(finding: Finding) -> Text:
    """Return a finding and its hint, in two lines."""
    text = Text.assemble((f"{finding.severity}: ", STYLES[finding.severity]), one_line(finding.message))
    if finding.hint:
        text.append(f"\n  hint: {one_line(finding.hint)}", "dim")
    return text


def status_document(spec: ClusterSpec, assessment: Assessment) -> dict[str, Any]:
    """Return the document of `haop status --json`, with raw numbers; unknown ones are absent."""
    observed = assessment.status
    return {
        "schema": "haop.status/1",
        "cluster": spec.name,
        "health": str(assessment.health),
        "at": observed.at.isoformat(timespec="milliseconds"),
        "runtime": spec.runtime,
        "engine": spec.engine,
        "durability": str(spec.durability),
        "primary": observed.primary.name if observed.primary else None,
        "primary_since": observed.primary.server.primary_since if observed.primary else None,
        "addons": [
            {
                "name": name,
                "port": _port(spec, name),
                "service": str(sidecar.state),
                "image": sidecar.image,
                "remark": sidecar.remark,
            }
            for name, sidecar in assessment.sidecars.items()
        ],
        "nodes": [_node_document(spec, assessment, node) for node in observed.nodes],
        **({"container": asdict(spec.container)} if spec.container else {}),
        **({"restorable": restorable_document(assessment.restorable)} if spec.container or assessment.offsite else {}),
        **({"offsite": verdict_document(assessment.offsite)} if assessment.offsite else {}),
        **({"follow": _contact_document(assessment.contact)} if assessment.contact else {}),
        **({"files_backed_up_at": at.isoformat()} if (at := assessment.files_backed_up_at) else {}),
        "findings": findings_document(assessment.findings),
    }


def restorable_document(restorable: RestoreLimits | None) -> dict[str, Any] | None:
    """Return up to when the database can be restored as JSON, the same in status and list."""

    def document(limit: RestoreLimit | None) -> dict[str, Any] | None:
        return {"reach": str(limit.reach), "until": limit.until and limit.until.isoformat()} if limit else None

    return {"here": document(restorable.here), "offsite": document(restorable.offsite)} if restorable else None


def verdict_document(verdict: OffsiteVerdict | None) -> dict[str, Any] | None:
    """Return whether the offsite store survives a lost machine as JSON, the same in status, list and doctor."""
    if not verdict:
        return None
    return {
        "answer": str(verdict.answer),
        "proved_at": verdict.proved_at and verdict.proved_at.isoformat(timespec="seconds"),
        "why": verdict.why,
        "next": verdict.next_step,
        "lag_seconds": verdict.lag_seconds,
    }


def verdict_text(verdict: OffsiteVerdict) -> Text:
    """Return the answer with its date or its reason, and with the drill that is running or would prove it."""
    rest = f" on {verdict.proved_at.astimezone():%Y-%m-%d}" if verdict.proved_at else ""
    step = "a scheduled drill is running" if verdict.is_drill_running else None if verdict.why else verdict.next_step
    rest += "".join(f"; {clause}" for clause in (verdict.why, step) if clause)
    return Text.assemble("restores from the store: ", (verdict.answer, _ANSWER_STYLES[verdict.answer]), one_line(rest))


def _offsite_lines(verdict: OffsiteVerdict | None) -> Iterator[Text]:
    if not verdict:
        return
    yield verdict_text(verdict)
    if verdict.lag_seconds is not None:
        lag = f"is {elapsed_seconds(verdict.lag_seconds)} behind" if verdict.lag_seconds else "has"
        yield Text(f"the store {lag} the newest commit")


def _cluster_lines(spec: ClusterSpec, assessment: Assessment) -> Iterator[RenderableType]:
    yield _cluster_line(spec, assessment)
    yield _nodes(spec, assessment)
    yield from _other_machine(assessment.contact)
    yield from _sidecars(spec, assessment)
    yield from _offsite_lines(assessment.offsite)


def _protection_lines(spec: ClusterSpec, assessment: Assessment) -> Iterator[Text]:
    yield _cluster_line(spec, assessment)
    yield Text("can be restored:", "bold")
    restorable, now = assessment.restorable or RestoreLimits(UNKNOWN_LIMIT, None), assessment.status.at
    rows = {
        "here": _limit(restorable.here, now, "haop backup list"),
        "from the store": _limit(restorable.offsite, now, "haop backup list --offsite")
        if restorable.offsite
        else Text("nothing: there is no offsite store"),
        "files": Text(_files(spec, assessment)),
    }
    yield from (Text.assemble(f"  {place:15} ", text) for place, text in rows.items())
    yield from _offsite_lines(assessment.offsite)
    yield _container_line(spec, assessment)
    services = assessment.sidecars
    if working := [name for name, service in services.items() if _works(service) and not _port(spec, name)]:
        yield Text.assemble((f"{', '.join(working)} ", "bold"), ("running", "green"))
    yield from (_sidecar_line(spec, name, service) for name, service in services.items() if name not in working)


def _limit(limit: RestoreLimit, now: datetime, listing: str) -> Text:
    if limit.until:
        return Text(f"up to {_time_and_age(limit.until, now)}")
    if limit.reach is Reach.NOTHING:
        return Text(_NOTHING_YET, "red")
    return Text(f"{'only up to a gap' if limit.reach is Reach.GAP else 'unknown'}; see: {listing}", "red")


def _files(spec: ClusterSpec, assessment: Assessment) -> str:
    if not archive_with_files(spec.sidecars):
        return "nothing: they are not backed up"
    at = assessment.files_backed_up_at
    return f"as of {_time_and_age(at, assessment.status.at)}" if at else _NOTHING_YET


def _time_and_age(at: datetime, now: datetime) -> str:
    return f"{at.astimezone().isoformat(' ', 'seconds')}, {elapsed(at, now)} ago"


def _shown(spec: ClusterSpec, assessment: Assessment) -> Iterable[Finding]:
    """Return the findings to print.

    While the owner's stack is down, one line says why the services in the table are stopped.
    """
    findings = assessment.findings
    if not any(each.code == "stopped-with-stack" for each in findings):
        return findings
    running = {name for name, service in assessment.sidecars.items() if service.state is State.RUNNING}
    if running & spec.application.sidecars or any(assessment.status.reachable):  # the start has failed, or goes on
        return findings
    needed = {LINK, *RunsGuard.among(spec.sidecars)}
    return [each for each in findings if each.code not in _OF_A_STOP or each.node in needed]


def _other_machine(contact: Contact | None) -> Iterator[Text]:
    verbs = {Stage.FOLLOWER: "follows", Stage.SOURCE: "followed by"}
    if contact and contact.own.stage in verbs and not contact.own.is_ended:
        is_known = contact.lag_bytes is not None
        lag = f"{size(contact.lag_bytes)} and {seconds(contact.lag_seconds)} behind" if is_known else "lag unknown"
        if (silence := time.time() - contact.seen_at) > _CONTACT_SECONDS:
            lag = f"no contact for {elapsed_seconds(silence)}"
        if files := contact.files(time.time()):
            age = files.state.age_seconds(files.at)
            lag += "; no complete copy of the files yet" if age is None else f"; files {elapsed_seconds(age)} old"
        yield Text.assemble((f"{verbs[contact.own.stage]} {one_line(contact.peer)}: ", "bold"), lag)


def _contact_document(contact: Contact) -> dict[str, Any]:
    files = contact.files(time.time())
    return {
        "role": str(contact.own.stage),
        "other_machine": contact.peer,
        "lag_bytes": contact.lag_bytes,
        "lag_seconds": contact.lag_seconds,
        "last_contact": _moment(contact.seen_at) if contact.theirs else None,
        "last_commit": _moment(contact.last_commit),
        "files": _files_document(files) if files else None,
    }


def _files_document(report: FilesReport) -> dict[str, Any]:
    state = report.state
    return {
        "age_seconds": state.age_seconds(report.at),
        "copied_at": _moment(state.source_time) if state.copied_at else None,
        "count": state.files,
        "bytes": state.bytes,
        "obstacle": state.obstacle,
        "edited": [*state.edited],
        "edited_count": state.edited_count,
        "emptied": [*state.emptied],
        "held_deletions": {each.place: each.files for each in state.held},
        "busy_databases": [*state.busy],
        "set_aside": [*state.set_aside],
    }


def _moment(at: float | None) -> str | None:
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds") if at else None


def _cluster_line(spec: ClusterSpec, assessment: Assessment) -> Text:
    observed, verdict = assessment.status, headline(assessment.health, assessment.restorable, follows=spec.follows)
    is_unusable = spec.container and assessment.health not in {Health.HEALTHY, Health.DEGRADED}
    verb, _, words = ("has no usable server" if is_unusable else verdict.predicate).partition(" ")
    line = Text.assemble((spec.name, "bold"), f" {verb} ", (words, f"bold {verdict.colour}"))
    line.append(f" · PostgreSQL {_version(assessment, spec)}")
    if spec.container:
        return line.append(f" · protects {spec.container}")
    line.append(f" · {spec.engine} · {spec.runtime} · {spec.durability}")
    if primary := observed.primary:
        since = primary.server.primary_since
        line.append(f" · primary {primary.name}" + (f" for {elapsed(since, observed.at)}" if since else ""))
    return line


def findings_document(findings: Iterable[Finding]) -> list[dict[str, Any]]:
    """Return the findings as JSON, the same in status, check, doctor and guard status."""
    return [finding.document() for finding in findings]


def _sidecars(spec: ClusterSpec, assessment: Assessment) -> Iterator[Text]:
    """Yield a line for each sidecar, then the images in use."""
    for name, service in assessment.sidecars.items():
        if spec.follows and name in spec.application.sidecars:  # a promotion starts it
            continue
        yield _sidecar_line(spec, name, service)
    if archive_with_files(spec.sidecars):
        at = assessment.files_backed_up_at
        yield Text.assemble(
            ("files ", "bold"),
            f"backed up {elapsed(at, assessment.status.at)} ago" if at else "await their first snapshot here",
        )
    services = {node.name: node.service for node in assessment.status.nodes} | dict(assessment.sidecars)
    if images := dict.fromkeys(short_image(service.image) for service in services.values() if service.image):
        yield Text(f"images: {' · '.join(images)}", "dim")


def _sidecar_line(spec: ClusterSpec, name: str, service: ServiceState) -> Text:
    port = _port(spec, name)
    where = f" on {'port ' if name == LINK else '127.0.0.1:'}{port}" if port and service.state is State.RUNNING else ""
    return Text.assemble((f"{name} ", "bold"), (str(service.state), "green" if _works(service) else "red"), where)


def _works(service: ServiceState) -> bool:
    return service.state is State.RUNNING and not service.remark


def _port(spec: ClusterSpec, name: str) -> int:
    """Return a sidecar's port, or 0.

    `haop up` may have added the guard's services since `spec` was read; they have no port.
    """
    return spec.sidecars[name].port if name in spec.sidecars else 0


def _version(assessment: Assessment, spec: ClusterSpec) -> str:
    return next((format_version(node.server.version_num) for node in assessment.status.reachable), str(spec.postgres))


def _container_line(spec: ClusterSpec, assessment: Assessment) -> Text:
    (node,) = assessment.status.nodes
    state = _state(spec, assessment, node)
    verb = "has " if node.service.other_data else ""
    line = Text.assemble((f"{node.name} ", "bold"), verb, (state, "green" if state == "running" else "red"))
    if isinstance(node, Reachable):
        line.append(f" on {node.endpoint} for {elapsed(node.server.started_at, assessment.status.at)}")
    return line


def _nodes(spec: ClusterSpec, assessment: Assessment) -> FittedTable:
    table = FittedTable(
        [
            Column("Node"),
            Column("Endpoint"),
            Column("Role"),
            Column("State"),
            Column("TL", numeric=True, drop_order=3),
            Column("LSN", numeric=True, drop_order=1),
            Column("Lag", numeric=True, drop_order=5),
            Column("Sync", drop_order=4),
            Column("Slot", numeric=True, drop_order=2),
        ]
    )
    for index, node in enumerate(assessment.status.nodes):
        table.add_row(Text(node.name, NODE_COLOURS[index]), str(node.endpoint), *_row(spec, assessment, node))
    return table


def _row(spec: ClusterSpec, assessment: Assessment, node: NodeStatus) -> tuple[Text | str, ...]:
    observed = assessment.status
    if not isinstance(node, Reachable):
        return "–", Text(_state(spec, assessment, node), "red"), "–", "–", "–", "–", _slot(spec, assessment, node)
    server, sender = node.server, observed.sender(node.name)
    state = _state(spec, assessment, node)
    lag = "–"
    if server.role is Role.STANDBY and not spec.follows:
        lag = f"{size(observed.lag_bytes(node))}, {seconds(server.lag_seconds)}"
    sync = sender.sync_state if sender else "–"
    style = "green" if state in {"running", "streaming"} else "red"
    role = Text(str(server.role), "bold" if server.role is Role.PRIMARY else "")
    return (
        role,
        Text(state, style),
        str(server.timeline),
        str(server.lsn),
        lag,
        sync,
        _slot(spec, assessment, node),
    )


def _state(spec: ClusterSpec, assessment: Assessment, node: NodeStatus) -> str:
    if node.service.intruder:
        return "fence broken"
    if isinstance(node, Reachable):
        if node.server.role is Role.PRIMARY:
            return "running"
        return "streaming" if assessment.status.streams(node.name, from_elsewhere=spec.follows) else "not streaming"
    if node.service.fenced:
        return "fenced"
    if node.service.other_data:
        return "other data"
    return "unreachable" if node.service.state is State.RUNNING else str(node.service.state)


def _slot(spec: ClusterSpec, assessment: Assessment, node: NodeStatus) -> str:
    slot = assessment.status.slot(spec.node(node.name).slot)
    if not slot:
        return "–"
    state = "active" if slot.active else "lost" if slot.wal_status == "lost" else "inactive"
    return f"{state} {size(slot.retained_bytes)}"


def _node_document(spec: ClusterSpec, assessment: Assessment, node: NodeStatus) -> dict[str, Any]:
    observed = assessment.status
    slot, sender = observed.slot(spec.node(node.name).slot), observed.sender(node.name)
    document: dict[str, Any] = {
        "name": node.name,
        "host": node.endpoint.host if node.endpoint.port else None,
        "port": node.endpoint.port or None,
        "service": str(node.service.state),
        "fenced": node.service.fenced,
        "intruder": node.service.intruder,
        "image": node.service.image,
        "state": _state(spec, assessment, node),
        "reachable": isinstance(node, Reachable),
        "sync_state": sender.sync_state if sender else None,
        "slot": asdict(slot) if slot else None,
    }
    if not isinstance(node, Reachable):
        return {**document, "role": None, "reason": node.reason}
    server = node.server
    return {
        **document,
        "role": str(server.role),
        "timeline": server.timeline,
        "lsn": str(server.lsn),
        "lag_bytes": observed.lag_bytes(node),
        "lag_seconds": server.lag_seconds,
        "version": format_version(server.version_num),
        "checksums": server.checksums,
        "tls": server.tls,
        "system_identifier": server.system_identifier,
        "started_at": server.started_at.isoformat(timespec="milliseconds"),
    }


def result(
    spec: ClusterSpec,
    assessment: Assessment,
    *,
    strict: bool = False,
    tolerated: Iterable[str] = (),
    accepted: Iterable[str] = (),
) -> Result:
    """Return the status, with the exit code of its health. Findings whose codes are `tolerated` do not make it 3.

    Those that the operator has `accepted` do. The text shows neither kind as an error.
    """
    to_do = strict and any(finding.hint and not finding.is_optional for finding in assessment.findings)
    problems = {finding.code for finding in assessment.findings if finding.severity is not Severity.INFO}
    is_tolerated = bool(tolerated) and problems <= {*tolerated}
    code = {Health.HEALTHY: 3 if to_do else 0, Health.DEGRADED: 0 if is_tolerated else 3}.get(assessment.health, 4)
    return Result(
        [styled(status(spec, without_errors(assessment, (*tolerated, *accepted))))],
        lambda: status_document(spec, assessment),
        code,
    )


def without_errors(assessment: Assessment, expected: Iterable[str]) -> Assessment:
    """Return the assessment with the `expected` errors as warnings.

    A command's success leaves these findings, and "error:" would read as its failure.
    """
    findings = tuple(
        replace(each, severity=Severity.WARNING) if each.severity is Severity.ERROR and each.code in expected else each
        for each in assessment.findings
    )
    return replace(assessment, findings=findings)
