"""The plans and results of `haop adopt`. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from haop.adoption.record import Adoption, Override, Record, Remark
from haop.adoption.repair import Repair
from haop.adoption.request import container_name
from haop.adoption.rules import PLAIN_DEFAULTS, shown_settings
from haop.cli.output import Result
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.text import elapsed_seconds
from haop.project import Project


def planned(plan: Adoption | Record, named_alone: str | None) -> Result:
    """`named_alone` is what the operator has asked to adopt, unless a folder was named, too."""
    if not isinstance(plan, Adoption):
        return Result(_resume_lines(plan))
    lines, old = _plan_lines(plan), plan.container
    if old.project and named_alone == old.service and not plan.override:
        lines += [
            f"warning: this is not the folder of {old.service}'s Compose file, so applications will need a new address",
            f"  to keep their address, instead run in {old.project.folder}: haop adopt {old.service}",
            "",
        ]
    return Result(lines)


def repair_plan(repair: Repair) -> Result:
    lines = _resume_lines(repair.record)
    if repair.problem:
        service = repair.start.lines.service
        lines = [f"{service} has a cluster, but {repair.problem}", "", *_numbered(_repair_steps(repair)), ""]
    if repair.start.remarks:
        lines += [*_notes(repair.start.remarks), ""]
    return Result([*lines, f"start the stack with: {repair.start.command}", ""])


def repaired(repair: Repair, *, done: bool) -> Result:
    document = _document(repair.root, replace(repair.record, override=repair.start.lines), done=done)
    remarks = [asdict(remark) for remark in repair.start.remarks]
    return Result(document={**document, "start": repair.start.command, "remarks": remarks})


def adopted(root: Path, plan: Adoption | Record, *, done: bool) -> Result:
    return Result(document=_document(root, plan, done=done))


def _document(root: Path, plan: Adoption | Record, *, done: bool) -> dict[str, Any]:
    """The plan as JSON, without secrets."""
    document: dict[str, Any] = {
        "schema": "haop.adopt/1",
        "container": container_name(plan),
        "folder": str(root),
        "done": done,
        "volume": asdict(plan.taken),
        "undo": plan.undo,
        "override": None,
        "start": None,
        "dump": None,
    }
    if plan.override:
        document["override"] = {"file": plan.override.file, "copy": plan.override.copy, "text": plan.override.text}
    if plan.dump:
        document["dump"] = {"from": plan.dump.version, "outage_seconds": plan.dump.outage_seconds}
    if isinstance(plan, Adoption):
        spec = plan.spec
        document |= {
            "image": plan.container.image,
            "postgres": spec.postgres,
            "cluster": spec.name,
            "database": spec.database,
            "owner": spec.owner,
            "nodes": [{"name": node.name, "port": node.port} for node in spec.nodes],
            "stop_with_stack": spec.application.stops_nodes,
            "parameters": shown_settings(spec),
            "passwords": [account.name for account in plan.accounts],
            "remarks": [asdict(remark) for remark in plan.remarks],
            "start": plan.start,
        }
    return document


def undo_plan(project: Project, record: Record, lost: str | None) -> Result:
    lines = [*_numbered(_undo_steps(project, record)), ""]
    if lost:
        volume = project.spec.application.volumes.get("db1", "of db1")
        lines += [f"{record.container} will not have {lost}", f"the cluster's data stay in the volume {volume}\n"]
        if record.override:
            lines.append(f"to keep them, give the service that volume and the image {node_image(project.spec)}\n")
    return Result(lines)


def undone(
    root: Path, record: Record, lost: str | None, kept: str | None, password_files: list[Path], *, done: bool
) -> Result:
    facts = {"container": record.container, "folder": str(root), "done": done, "lost": lost}
    left = {"kept": kept, "password_files": [str(path) for path in password_files]}
    lines = ["these files with passwords or keys stay behind; delete them once you need none of haop's backups:"]
    lines += [f"  {path}" for path in password_files]
    if kept:
        lines.append(f"{kept}; the single container does not need them")
    return Result(lines, document={"schema": "haop.adopt.undo/1", **facts, **left})


def _plan_lines(plan: Adoption) -> list[str]:
    """The plan as paragraphs, each followed by an empty line."""
    standbys = ", ".join(node.name for node in plan.spec.nodes[1:])
    steps = [_prepare_step(plan), _stop_step(plan), _data_step(plan), _start_step(plan), f"clone {standbys}, verify"]
    lines = [*_summary(plan), "", *_numbered(steps), ""]
    if plan.override:
        lines += [*_added_lines(plan.override), ""]
    settings = shown_settings(plan.spec)
    if kept := [f"{key} = {value}" for key, value in settings.items() if PLAIN_DEFAULTS.get(key) != value]:
        lines += [f"settings kept: {', '.join(kept)}", ""]
    if plan.remarks:
        lines += [*_notes(plan.remarks), ""]
    if plan.start:
        lines.append(f"start the stack with: {plan.start}")
    if plan.override and not plan.override.copy:
        lines.append("if you start it with -f, give haop adopt the same -f")
    return [*lines, _way_back(plan), ""]


def _summary(plan: Adoption) -> Iterator[str]:
    old, spec = plan.container, plan.spec
    nodes = ", ".join(f"{node.name} on 127.0.0.1:{node.port}" for node in spec.nodes)
    alerts = "on" if plan.protection.alerts else "none"
    yield f"{old.name}: PostgreSQL {old.version}, image {old.image}, {_storage(plan)}"
    yield f"cluster '{spec.name}': {nodes}; database {spec.database}, owner {spec.owner}"
    yield f"backups: {plan.protection.backup or 'none'}; alerts: {alerts}"
    if plan.dump:
        yield f"the rehearsal passed: it gets PostgreSQL {spec.postgres}, image {node_image(spec)}"


def _storage(plan: Adoption) -> str:
    kind = "folder" if plan.taken.volume.startswith("/") else "volume"
    return f"{kind} {plan.taken.volume}"


def _prepare_step(plan: Adoption) -> str:
    step = "create images and containers, rehearse with a throwaway node, create haop's roles"
    if plan.accounts:
        step += f"; set the passwords of .env for: {', '.join(account.name for account in plan.accounts)}"
    return step


def _stop_step(plan: Adoption) -> str:
    outage = "some seconds"
    if plan.dump:
        outage = f"about {elapsed_seconds(plan.dump.outage_seconds)}, as rehearsed"
    step = f"stop {plan.container.name}: the database is unavailable for {outage}"
    if plan.override:
        return step
    if plan.container.restart != "no":
        step += f"; set its restart policy to no (now {plan.container.restart})"
    return f"{step}; the container is kept"


def _data_step(plan: Adoption) -> str:
    if plan.dump:
        volume = plan.spec.application.volumes["db1"]
        return f"restore a dump into the new volume {volume}, compare the rows; {_storage(plan)} is only read"
    taken = plan.taken
    move = "its files move into" if taken.before == "." else f"its folder {taken.before} is renamed to"
    return f"reuse {_storage(plan)} for db1 ({move} {taken.after}; nothing is copied)"


def _start_step(plan: Adoption) -> str:
    step = "start db1"
    if plan.override:
        step += f"; the service {plan.override.service} becomes an endpoint that leads to it"
    if plan.override or not plan.dump:
        step += f"; connect as {plan.spec.owner}, and undo the adoption if that fails"
    return step


def _added_lines(override: Override) -> Iterator[str]:
    file = Path(override.file).name
    if override.copy:
        yield f"appended to {file} (a copy stays in {override.copy}):"
    else:
        yield f"new file {file}:"
    for line in override.text.splitlines():
        yield f"  + {line}"


def _notes(remarks: Iterable[Remark]) -> Iterator[str]:
    yield "notes:"
    for remark in remarks:
        note = f"  - {remark.code}: {remark.message}"
        if remark.hint:
            note += f"\n      {remark.hint}"
        yield note


def _repair_steps(repair: Repair) -> Iterator[str]:
    old, new = Path(repair.present.file), Path(repair.start.lines.file)
    if repair.lost:
        yield f"write the files that {repair.root.name} lacks, as the last haop up has applied them"
    if not repair.is_written:
        yield f"write haop's lines into {new.name}"
    elif old != new:
        yield f"move haop's lines from {old.name} to the end of {new.name}"
    yield f"start {repair.start.lines.service} and the cluster"


def _undo_steps(project: Project, record: Record) -> Iterator[str]:
    yield "make db1 the primary, stop the cluster"
    if not record.returns_old_data:
        yield f"move the data back within {record.returned.volume}"
    if record.destination:
        yield "write the settings of haop.toml into postgresql.conf, because the former ones are of another version"
    if record.override:
        yield f"remove haop's lines from {Path(record.override.file).name}, start {record.override.service} as before"
    else:
        yield f"start {record.container}"
    yield _cleanup_step(project.spec, record)
    yield f"rename the folder {project.root.name}"


def _cleanup_step(spec: ClusterSpec, record: Record) -> str:
    deleted = [node.name for node in spec.nodes if not node.volume]
    deleted += [name for name, sidecar in spec.sidecars.items() if sidecar.keeps_data]
    step = "once it answers, "
    if not record.returns_old_data:
        step += "drop haop's roles, "
    step += f"delete the cluster's other volumes: {', '.join(deleted)}"
    if "backup" in spec.sidecars:
        step += "; no more backups are taken"
    return step


def _numbered(steps: Iterable[str]) -> list[str]:
    return ["steps:", *(f"  {number}. {step}" for number, step in enumerate(steps, 1))]


def _way_back(plan: Adoption | Record) -> str:
    return f"to undo it, {'without the' if plan.dump else 'with all'} data written since: haop adopt --undo"


def _resume_lines(plan: Record) -> list[str]:
    state = "is already adopted" if plan.done else "is partly adopted: an earlier run was interrupted"
    return [f"{plan.container} {state}", _way_back(plan), ""]
