"""The plans and results of `haop adopt`. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import asdict, replace
from math import ceil
from pathlib import Path
from typing import Any

from rich.cells import cell_len

from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.cli.output import Result
from haop.core.project import Project
from haop.model import catalogue
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.hint import with_folder
from haop.model.text import elapsed_seconds
from haop.model.wrapping import wrap
from haop.steps.adoption import memory
from haop.steps.adoption.facts import AdoptionPlan, Remark
from haop.steps.adoption.repair import RepairPlan
from haop.steps.adoption.request import container_name
from haop.steps.adoption.rules import PLAIN_DEFAULTS, shown_settings

_COLUMNS = 80
_PLAN_ROWS = 17  # of 24; the others have the command, four questions, and their answers
_REHEARSAL_ROWS = 2  # the steps before the plan of a dump
_USUAL_NOTES = {"data-stay", "hot-copy", "same-disk"}  # their whole text names nothing that the owner must look up


def planned(plan: AdoptionPlan | AdoptionRecord, named_alone: str | None, haop: str = "haop") -> Result:
    """The whole plan.

    Args:
        plan: or the record of an adoption that has begun.
        named_alone: the name that the operator has asked to adopt, unless a folder was named, too.
        haop: the beginning of a command that finds the project from the operator's folder.
    """
    if not isinstance(plan, AdoptionPlan):
        return Result(_resume_lines(plan, haop))
    return Result([*_plan_lines(plan, haop), _way_back(plan, haop), *_wrong_folder(plan, named_alone), ""])


def short_plan(plan: AdoptionPlan, named_alone: str | None, haop: str, folder: str) -> Result:
    """The plan for one screen, with the notes that have a `brief` in the catalogue.

    Such a note is never left out. It has its whole text if there is room for that, and else one row.
    """
    briefs = {note.code: note.brief for note in catalogue.adoption_remarks("notes") if note.brief}
    notes = {each.code: f"- {each.code}: {briefs[each.code]}" for each in plan.remarks if each.code in briefs}
    head = [*_short_steps(plan), *_changes(plan, folder)]
    foot = [f"for the whole plan, with all {len(plan.remarks)} notes, add --dry-run or -v", _way_back(plan, haop)]
    foot += _wrong_folder(plan, named_alone)
    room = _PLAN_ROWS - _rows(*head, *notes.values(), *foot)
    if plan.dump:
        room -= _REHEARSAL_ROWS
    if room < 0:  # the whole plan names the folder, too
        head.remove(_folder_line(plan, folder))
    if room < -1:  # and the space; a disk that is too small has a note
        head = [line for line in head if line not in _space(plan)]
    if room >= 2:
        head, foot = ["", *head], ["", *foot]
        room -= 2
    for code in sorted(notes, key=lambda each: each in _USUAL_NOTES):
        whole = "\n".join(with_folder(_run_in_note(each), haop) for each in plan.remarks if each.code == code)
        if (more := _rows(whole) - 1) <= room:
            notes[code] = whole
            room -= more
    return Result([*head, *notes.values(), *foot])


def repair_plan(repair: RepairPlan, haop: str) -> Result:
    lines = _resume_lines(repair.record, haop)
    if repair.problem:
        service = repair.start.override.service
        lines = [f"{service} has a cluster, but {repair.problem}", "", *_numbered(_repair_steps(repair)), ""]
    if repair.start.remarks:
        lines += [*_notes(repair.start.remarks), ""]
    return Result([*lines, f"start the stack with: {repair.start.command}", ""])


def repaired(repair: RepairPlan, *, done: bool) -> Result:
    document = _document(repair.root, replace(repair.record, override=repair.start.override), done=done)
    remarks = [asdict(remark) for remark in repair.start.remarks]
    return Result(document={**document, "start": repair.start.command, "remarks": remarks})


def adopted(root: Path, plan: AdoptionPlan | AdoptionRecord, *, done: bool) -> Result:
    return Result(document=_document(root, plan, done=done))


def _document(root: Path, plan: AdoptionPlan | AdoptionRecord, *, done: bool) -> dict[str, Any]:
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
    if isinstance(plan, AdoptionPlan):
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
            "space": plan.space and plan.space.document,
        }
    return document


def undo_plan(project: Project, record: AdoptionRecord, lost: str | None, *, keeps_backups: bool = False) -> Result:
    lines = [*_numbered(_undo_steps(project, record, keeps_backups=keeps_backups)), ""]
    if lost:
        volume = project.spec.application.volumes.get("db1", "of db1")
        lines += [f"{record.container} will not have {lost}", f"the cluster's data stay in the volume {volume}\n"]
        if record.override:
            lines.append(f"to keep them, give the service that volume and the image {node_image(project.spec)}\n")
    else:
        lines += [f"{record.container} gets all data, but has no standby and no automatic failover", ""]
    if record.dump and record.moved and record.returns_old_data and project.spec.has_archive:
        lines += [f"backups and alerts end, because haop cannot protect PostgreSQL {record.dump.version}", ""]
    elif project.spec.notify and record.moved and not keeps_backups:
        lines += ["the alerts end, because a single container has alerts only together with backups", ""]
    return Result(lines)


def undone(
    root: Path,
    record: AdoptionRecord,
    lost: str | None,
    kept: str | None,
    password_files: list[Path],
    *,
    done: bool,
    protect: str | None = None,
    is_protected: bool = False,
) -> Result:
    facts = {"container": record.container, "folder": str(root), "done": done, "lost": lost}
    left = {"kept": kept, "password_files": [str(path) for path in password_files]}
    lines = []
    if password_files:
        lines += ["these files with passwords or keys stay behind; delete them once you need none of haop's backups:"]
        lines += [f"  {path}" for path in password_files]
    if kept:
        lines.append(f"{kept}; the single container does not need them")
    backups = {"protect": protect, "protected": is_protected}
    return Result(lines, document={"schema": "haop.adopt.undo/1", **facts, **left, **backups})


def already_undone(root: Path, container: str, *, done: bool) -> Result:
    facts = {"container": container, "folder": str(root), "done": done, "lost": None}
    left = {"kept": None, "password_files": list[str](), "protect": None, "protected": True}
    text = f"the adoption of {container} is undone already, and its backups and alerts go on"
    return Result([text], document={"schema": "haop.adopt.undo/1", **facts, **left})


def _short_steps(plan: AdoptionPlan) -> Iterator[str]:
    old, spec = plan.container, plan.spec
    yield f"plan for {old.name} (PostgreSQL {old.version}):"
    if plan.dump:
        yield f"  1. stop it: {_outage(plan)}"
        yield f"  2. copy its data into the primary db1: PostgreSQL {spec.postgres}, on a new volume"
    else:
        yield f"  1. rehearse, then stop it: {_outage(plan)}"
        yield f"  2. start the primary db1 on the same {_storage(plan)}"
    standbys = "a standby" if len(spec.nodes) == 2 else f"{len(spec.nodes) - 1} standbys"
    backups = "on" if plan.protection.backup else "none"
    alerts = "on" if plan.protection.alerts else "none"
    yield f"  3. add {standbys} and automatic failover; backups: {backups}; alerts: {alerts}"
    if plan.override:
        verb = "append to" if plan.override.copy else "write"
        yield f"  4. keep your application's address: {verb} {Path(plan.override.file).name}"


def _memory(plan: AdoptionPlan) -> str:
    line = f"it adds about {memory.rounded(memory.added(plan.spec))} of memory"
    return line if plan.was_protected else f"{line}; for backups and alerts alone: haop protect"


def _space(plan: AdoptionPlan) -> Iterator[str]:
    if plan.space:
        yield f"backups in {plan.protection.backup}: {plan.space.summary}"


def _folder_line(plan: AdoptionPlan, folder: str) -> str:
    if plan.secrets:
        return f"settings go into {folder}, passwords into {plan.secrets.parent}"
    if plan.was_protected:
        return f"the folder {folder} stays, and the same backups go on"
    return f"settings and passwords go into the new folder {folder}"


def _changes(plan: AdoptionPlan, folder: str) -> Iterator[str]:
    yield _memory(plan)
    yield from _space(plan)
    if not plan.override:
        port = plan.spec.nodes[0].port
        yield f"applications need a new address: db:5432 in network {plan.spec.name}; db1 is on 127.0.0.1:{port} only"
    yield _folder_line(plan, folder)
    if plan.override and not plan.override.copy:
        yield "if you start your stack with -f, give haop adopt the same -f"


def _run_in_note(remark: Remark) -> str:
    return "; ".join(filter(None, (f"- {remark.code}: {remark.message}", remark.hint)))


def _rows(*lines: str) -> int:
    """The terminal itself breaks a path or a command that is wider than the screen."""
    return sum(ceil(cell_len(row) / _COLUMNS) for row in wrap("\n".join(lines), _COLUMNS).splitlines())


def _wrong_folder(plan: AdoptionPlan, named_alone: str | None) -> Iterator[str]:
    old = plan.container
    if old.project and named_alone == old.service and not plan.override:
        yield f"warning: to keep their address, instead run in {old.project.folder}: haop adopt {old.service}"


def _plan_lines(plan: AdoptionPlan, haop: str) -> list[str]:
    standbys = ", ".join(node.name for node in plan.spec.nodes[1:])
    steps = [_prepare_step(plan), _stop_step(plan), _data_step(plan), _start_step(plan), f"clone {standbys}, verify"]
    lines = [*_summary(plan), "", *_numbered(steps), ""]
    if plan.override:
        lines += [*_added_lines(plan.override), ""]
    settings = shown_settings(plan.spec)
    if kept := [f"{key} = {value}" for key, value in settings.items() if PLAIN_DEFAULTS.get(key) != value]:
        lines += [f"settings kept: {', '.join(kept)}", ""]
    if plan.remarks:
        lines += [*(with_folder(note, haop) for note in _notes(plan.remarks)), ""]
    if plan.start:
        lines.append(f"start the stack with: {plan.start}")
    if plan.override and not plan.override.copy:
        lines.append("if you start it with -f, give haop adopt the same -f")
    return lines


def _summary(plan: AdoptionPlan) -> Iterator[str]:
    old, spec = plan.container, plan.spec
    nodes = ", ".join(f"{node.name} on 127.0.0.1:{node.port}" for node in spec.nodes)
    alerts = "on" if plan.protection.alerts else "none"
    yield f"{old.name}: PostgreSQL {old.version}, image {old.image}, {_storage(plan)}"
    yield f"cluster '{spec.name}': {nodes}; database {spec.database}, owner {spec.owner}"
    yield f"backups: {plan.protection.backup or 'none'}; alerts: {alerts}"
    yield _memory(plan)
    yield from _space(plan)
    if plan.dump:
        yield f"the rehearsal passed: it gets PostgreSQL {spec.postgres}, image {node_image(spec)}"


def _storage(plan: AdoptionPlan) -> str:
    kind = "folder" if plan.taken.volume.startswith("/") else "volume"
    return f"{kind} {plan.taken.volume}"


def _prepare_step(plan: AdoptionPlan) -> str:
    step = "create images and containers, rehearse with a throwaway node, create haop's roles"
    if plan.accounts:
        step += f"; set the passwords of .env for: {', '.join(account.name for account in plan.accounts)}"
    return step


def _outage(plan: AdoptionPlan) -> str:
    outage = "some seconds"
    if plan.dump:
        outage = f"about {elapsed_seconds(plan.dump.outage_seconds)}, as rehearsed"
    return f"the database is unavailable for {outage}"


def _stop_step(plan: AdoptionPlan) -> str:
    step = f"stop {plan.container.name}: {_outage(plan)}"
    if plan.override:
        return step
    if plan.container.restart != "no":
        step += f"; set its restart policy to no (now {plan.container.restart})"
    return f"{step}; the container is kept"


def _data_step(plan: AdoptionPlan) -> str:
    if plan.dump:
        volume = plan.spec.application.volumes["db1"]
        return f"restore a dump into the new volume {volume}, compare the rows; {_storage(plan)} is only read"
    taken = plan.taken
    move = "its files move into" if taken.before == "." else f"its folder {taken.before} is renamed to"
    return f"reuse {_storage(plan)} for db1 ({move} {taken.after}; nothing is copied)"


def _start_step(plan: AdoptionPlan) -> str:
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


def _repair_steps(repair: RepairPlan) -> Iterator[str]:
    old, new = Path(repair.present.file), Path(repair.start.override.file)
    if repair.lost:
        yield f"write the files that {repair.root.name} lacks, as the last haop up has applied them"
    if not repair.is_written:
        yield f"write haop's override into {new.name}"
    elif old != new:
        yield f"move haop's override from {old.name} to the end of {new.name}"
    yield f"start {repair.start.override.service} and the cluster"


def _undo_steps(project: Project, record: AdoptionRecord, *, keeps_backups: bool) -> Iterator[str]:
    yield "make db1 the primary, stop the cluster: the database is unavailable for some seconds"
    if not record.returns_old_data:
        yield f"move the data back within {record.returned.volume}"
    if record.destination:
        yield "write the settings of haop.toml into postgresql.conf, because the former ones are of another version"
    if record.override:
        file = Path(record.override.file).name
        yield f"remove haop's override from {file}, start {record.override.service} as before"
        yield "keys that you have added between haop's two markers go too; to keep them, move them out first"
    else:
        yield f"start {record.container}"
    yield _cleanup_step(project.spec, record)
    if keeps_backups:
        yield "go on with the same backups and alerts, as after haop protect; to end them: haop protect --undo"
    else:
        yield f"rename the folder {project.root.name}"


def _cleanup_step(spec: ClusterSpec, record: AdoptionRecord) -> str:
    deleted = [node.name for node in spec.nodes if not node.volume]
    deleted += [name for name, sidecar in spec.sidecars.items() if sidecar.keeps_data]
    step = "once it answers, "
    if not record.returns_old_data:
        step += "drop haop's roles, "
    return f"{step}delete the cluster's other volumes: {', '.join(deleted)}"


def _numbered(steps: Iterable[str]) -> list[str]:
    return ["steps:", *(f"  {number}. {step}" for number, step in enumerate(steps, 1))]


def _way_back(plan: AdoptionPlan | AdoptionRecord, haop: str) -> str:
    if plan.dump:
        return f"to undo it, without the data written since: {haop} adopt --undo --accept-loss"
    return f"to undo it, with all data written since: {haop} adopt --undo"


def _resume_lines(plan: AdoptionRecord, haop: str) -> list[str]:
    state = "is already adopted" if plan.done else "is partly adopted: an earlier run was interrupted"
    return [f"{plan.container} {state}", _way_back(plan, haop), ""]
