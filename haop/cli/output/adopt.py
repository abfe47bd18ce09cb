"""The plans and results of `haop adopt`. Pure."""

from dataclasses import asdict
from pathlib import Path
from typing import Any

from haop.adoption.record import Adoption, Record
from haop.adoption.request import container_name
from haop.adoption.rules import PLAIN_DEFAULTS, shown_settings
from haop.cli.output import Result
from haop.model.config.spec import node_image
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


def adopted(root: Path, plan: Adoption | Record, *, done: bool) -> Result:
    """The plan as JSON, without secrets."""
    document: dict[str, Any] = {
        "schema": "haop.adopt/1",
        "container": container_name(plan),
        "folder": str(root),
        "done": done,
        "volume": asdict(plan.taken),
        "undo": plan.undo,
        "override": {"file": plan.override.file, "copy": plan.override.copy, "text": plan.override.text}
        if plan.override
        else None,
        "dump": {"from": plan.dump.version, "outage_seconds": plan.dump.outage_seconds} if plan.dump else None,
    }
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
        }
    return Result(document=document)


def undo_plan(project: Project, record: Record, lost: str | None) -> Result:
    root, spec = project.root, project.spec
    start = f"start {record.container}"
    if record.override:
        start = f"remove haop's lines from {Path(record.override.file).name}, start {record.override.service} as before"
    roles = "" if record.dump else "drop haop's roles, "
    deleted = [
        *(node.name for node in spec.nodes if not node.volume),
        *(name for name, sidecar in spec.sidecars.items() if sidecar.keeps_data),
    ]
    steps = (
        "make db1 the primary, stop the cluster",
        *([] if record.dump else [f"move the data back within {record.taken.volume}"]),
        start,
        f"once it answers, {roles}delete the cluster's other volumes: {', '.join(deleted)}"
        + ("; no more backups are taken" if "backup" in spec.sidecars else ""),
        f"rename the folder {root.name}",
    )
    lines = ["steps:", *(f"  {number}. {step}" for number, step in enumerate(steps, 1)), ""]
    if lost:
        lines.append(f"{record.container} will not have {lost}")
        lines.append(f"the cluster's data stay in the volume {spec.application.volumes.get('db1', 'of db1')}\n")
    return Result(lines)


def undone(root: Path, record: Record, lost: str | None, *, done: bool) -> Result:
    facts = {"container": record.container, "folder": str(root), "done": done, "lost": lost}
    return Result(document={"schema": "haop.adopt.undo/1", **facts})


def _plan_lines(plan: Adoption) -> list[str]:
    """The plan as text."""
    old, spec, taken, override = plan.container, plan.spec, plan.taken, plan.override
    storage = f"{'folder' if taken.volume.startswith('/') else 'volume'} {taken.volume}"
    move = "its files move into" if taken.before == "." else f"its folder {taken.before} is renamed to"
    outage, data = "some seconds", f"reuse {storage} for db1 ({move} {taken.after}; nothing is copied)"
    if plan.dump:
        outage = f"about {elapsed_seconds(plan.dump.outage_seconds)}, as rehearsed"
        volume = spec.application.volumes["db1"]
        data = f"restore a dump into the new volume {volume}, compare the rows; {storage} is only read"
    accounts = ", ".join(account.name for account in plan.accounts)
    nodes = ", ".join(f"{node.name} on 127.0.0.1:{node.port}" for node in spec.nodes)
    lines = [
        f"{old.name}: PostgreSQL {old.version}, image {old.image}, {storage}",
        f"cluster '{spec.name}': {nodes}; database {spec.database}, owner {spec.owner}",
        f"backups: {plan.protection.backup or 'none'}; alerts: {'on' if plan.protection.alerts else 'none'}",
        *([f"the rehearsal passed: it gets PostgreSQL {spec.postgres}, image {node_image(spec)}"] if plan.dump else []),
        "",
        "steps:",
        "  1. create images and containers, rehearse with a throwaway node, create haop's roles"
        + (f"; set the passwords of .env for: {accounts}" if accounts else ""),
        f"  2. stop {old.name}: the database is unavailable for {outage}"
        + ("" if override else f"; {_restart_policy(old.restart)}the container is kept"),
        f"  3. {data}",
        "  4. start db1"
        + (f"; the service {override.service} becomes an endpoint that leads to it" if override else "")
        + f"; connect as {spec.owner}, and undo the adoption if that fails" * bool(override or not plan.dump),
        f"  5. clone {', '.join(node.name for node in spec.nodes[1:])}, verify",
    ]
    if override:
        file = Path(override.file).name
        how = f"new file {file}" if not override.copy else f"appended to {file} (a copy stays in {override.copy})"
        lines += ["", f"{how}:", *(f"  + {line}" for line in override.text.splitlines())]
    if own := [f"{key} = {value}" for key, value in shown_settings(spec).items() if PLAIN_DEFAULTS.get(key) != value]:
        carried = ", ".join(own)
        lines += ["", f"settings kept: {carried}"]
    if plan.remarks:
        lines += ["", "notes:"]
        lines += [f"  - {r.code}: {r.message}" + (f"\n      {r.hint}" if r.hint else "") for r in plan.remarks]
    return [*lines, "", _way_back(plan), ""]


def _way_back(plan: Adoption | Record) -> str:
    return f"to undo it, {'without the' if plan.dump else 'with all'} data written since: haop adopt --undo"


def _restart_policy(before: str) -> str:
    return "" if before == "no" else f"set its restart policy to no (now {before}); "


def _resume_lines(plan: Record) -> list[str]:
    state = "is already adopted" if plan.done else "is partly adopted: an earlier run was interrupted"
    return [f"{plan.container} {state}", _way_back(plan), ""]
