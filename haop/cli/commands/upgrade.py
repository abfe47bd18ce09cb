"""upgrade: another version of PostgreSQL, and the way back."""

import sys
from typing import TYPE_CHECKING, Annotated

import typer

from haop.cli.options import JsonOption, YesOption, confirm, open_cluster
from haop.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from haop.cluster import Cluster
    from haop.operations.status import Assessment
    from haop.upgrade.major import Result
    from haop.upgrade.record import Programs, Record
    from haop.upgrade.rehearsal import Plan

_SCHEMA = "haop.upgrade/1"


def register(app: typer.Typer) -> None:
    app.command()(upgrade)


def _major(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= len("99")) or not int(text):
        raise typer.BadParameter("expected a major version, such as 18; for a minor one, omit --to")
    return int(text)


def upgrade(
    ctx: typer.Context,
    to: Annotated[int | None, typer.Option(metavar="VERSION", parser=_major, help="The new major version.")] = None,
    check: Annotated[bool, typer.Option("--check", help="Only rehearse, and print the plan.")] = False,
    by_dump: Annotated[bool, typer.Option("--by-dump", help="Use pg_dumpall where pg_upgrade cannot do it.")] = False,
    image: Annotated[str | None, typer.Option(help="The new image, if it is not the official one.")] = None,
    bindir: Annotated[str | None, typer.Option(metavar="DIR", help="The new programs, for local processes.")] = None,
    back: Annotated[bool, typer.Option("--back", help="Return to the old version, without the newer writes.")] = False,
    finish: Annotated[bool, typer.Option("--finish", help="Delete the data of the other version.")] = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Change the version of PostgreSQL, after a rehearsal on a clone.

    The rehearsal says what would fail, and how long writes will stop. The old data are kept as the way back, until
    --finish. After an interruption, repeat the command, or use --back.

    Without --to: pull the image, or take the installed programs, and restart one node after the other. Indexes that
    the new programs sort differently are named first, and rebuilt.

    \b
    Exit codes: 0 done, 1 failed (the message says which version runs), 2 refused, 4 no primary.

    \b
    Examples:
      haop upgrade --check
      haop upgrade --to 18 --check
      haop upgrade --to 18
      haop upgrade --finish
    """
    from haop.upgrade import configuration, record

    if back and finish:
        hint = "to keep the new version: haop upgrade --finish; to return to the old one: haop upgrade --back"
        raise Refused("--back and --finish exclude each other", hint=hint)
    if (back or finish) and (to or check or by_dump or image or bindir):
        hint = "haop upgrade --back" if back else "haop upgrade --finish"
        raise Refused("--back and --finish take no other options than --yes and --json", hint=hint)
    cluster = open_cluster(ctx, changing="upgrade")
    begun = record.read(cluster.project)
    if back:
        _back(cluster, begun, yes=yes, as_json=as_json)
    elif finish:
        _finish(cluster, begun, yes=yes, as_json=as_json)
    elif to is None or (to == cluster.project.spec.postgres and (image or bindir) and (not begun or begun.is_settled)):
        if by_dump:
            raise Refused("--by-dump is for another major version", hint="name it: --to VERSION")
        if begun and not begun.is_settled:
            raise Refused(f"{begun.summary} was interrupted", hint=begun.remedy)
        _minor(cluster, image, bindir, check=check, yes=yes, as_json=as_json)
    elif record.read_minor(cluster.project) is not None:
        raise Refused("a minor upgrade is not complete", hint=record.MINOR_REMEDY)
    elif settled := _settle(cluster, begun, to, check=check, as_json=as_json):
        is_repeated = begun and not begun.is_settled and not (image or bindir)
        after = begun.after if begun and is_repeated else configuration.target(settled.project.spec, to, image, bindir)
        try:
            _upgrade(settled, after, by_dump=by_dump, check=check, yes=yes, as_json=as_json)
        except KeyboardInterrupt:
            _say_which_version_runs(settled)
            raise


def _say_which_version_runs(before: "Cluster") -> None:
    from haop.project import load
    from haop.upgrade import record

    project = load(before.project.root)
    if (begun := record.read(project)) and not begun.is_settled:
        typer.echo(f"{begun.summary} is not complete; {begun.remedy}", err=True)
    else:
        typer.echo(f"the cluster has PostgreSQL {project.spec.postgres}, and all writes", err=True)


def _settle(cluster: "Cluster", begun: "Record | None", to: int, *, check: bool, as_json: bool) -> "Cluster | None":
    """End an earlier upgrade to that version. Returns the cluster, if it is still to be upgraded."""
    from haop.cli.output.console import Steps
    from haop.upgrade import major
    from haop.upgrade.record import Phase

    if begun and not begun.is_settled:
        if check or to != begun.after.postgres or (begun.phase is Phase.RETURNING and begun.started_at):
            raise Refused(f"{begun.summary} was interrupted", hint=begun.remedy)
        if not begun.started_at:
            return major.go_back(cluster.project, begun, Steps()).cluster
        _show(major.resume(cluster.project, begun, Steps()), as_json=as_json)
        return None
    if to == cluster.project.spec.postgres:
        cluster.runtime.check(cluster.settings())  # names the steps, if haop.toml was changed by hand
        _say(f"the cluster has PostgreSQL {to} already", {"postgres": to}, as_json=as_json)
        return None
    if begun and to > cluster.project.spec.postgres and not check:
        hint = f"first delete them, {_lost_at_finish(begun)}: haop upgrade --finish"
        raise Refused(f"the data of PostgreSQL {begun.unused.postgres} are kept from the last upgrade", hint=hint)
    return cluster


def _upgrade(cluster: "Cluster", after: "Programs", *, by_dump: bool, check: bool, yes: bool, as_json: bool) -> None:
    from haop.cli.output.console import Steps
    from haop.upgrade import major, rehearsal

    question = f"Upgrade to PostgreSQL {after.postgres}?"
    if not (check or sys.stdin.isatty()):
        confirm(question, assume=yes)  # before anything is copied
    plan = rehearsal.rehearse(cluster, after, Steps(), by_dump=by_dump)
    if check:
        document = {"postgres": cluster.project.spec.postgres, "plan": _document(plan)}
        _say("\n".join(plan.lines()), document, as_json=as_json)
        return
    _print_plan(plan.lines())
    confirm(question, assume=yes)
    updates = yes or by_dump or not plan.extensions or typer.confirm("Update the extensions?", default=True, err=True)
    _show(major.upgrade(plan.conversion, Steps(), update_extensions=updates), plan, as_json=as_json)


def _minor(cluster: "Cluster", image: str | None, bindir: str | None, *, check: bool, yes: bool, as_json: bool) -> None:
    from haop.cli.output.console import Steps, warn
    from haop.model.server import version
    from haop.upgrade import configuration, minor

    spec = cluster.project.spec
    after = configuration.target(spec, spec.postgres, image, bindir) if image or bindir else configuration.current(spec)
    plan = minor.plan(cluster, after, Steps())
    changes = [
        {"database": use.database, "locale": use.locale, "from": use.recorded, "to": there}
        | {"indexes": [*use.indexes]}
        for use, there in plan.changed
    ]
    steps = {"method": "rolling", "version": version(plan.build.number), "image_id": plan.build.image}
    steps_document = {**steps, "restart": [*plan.outdated], "collations": changes}
    document = {"postgres": spec.postgres, "plan": None if plan.is_empty else steps_document, "warnings": plan.warnings}
    if plan.is_empty:
        lines = [f"nothing is new: every node runs PostgreSQL {plan.build}", *plan.warnings]
        _say("\n".join(lines), document, as_json=as_json)
        return
    if check:
        _say("\n".join(plan.lines()), document, as_json=as_json)
        return
    _print_plan(plan.lines())
    confirm("Upgrade, and rebuild these indexes?" if plan.indexes else "Upgrade?", assume=yes)
    assessment, warnings = minor.upgrade(plan, Steps())
    for warning in warnings:
        warn(warning, None)
    _say(f"every node runs PostgreSQL {plan.build}", {**document, "warnings": warnings}, as_json=as_json)
    if not as_json:
        _print_status(plan.new, assessment)


def _back(cluster: "Cluster", begun: "Record | None", *, yes: bool, as_json: bool) -> None:
    from haop.cli.output.console import Steps
    from haop.upgrade import major
    from haop.upgrade.record import Phase

    if begun and begun.has_returned:
        version = begun.before.postgres
        _say(f"the cluster has returned to PostgreSQL {version} already", {"postgres": version}, as_json=as_json)
        return
    if not begun or begun.phase is Phase.FINISHING:
        raise Refused("no data of an older version are kept", hint="see the state of the cluster: haop status")
    if (lost := major.loss(cluster, begun)) and begun.phase is not Phase.RETURNING:
        kept = f"the data of PostgreSQL {begun.after.postgres} are kept until haop upgrade --finish"
        _print_plan([f"this loses {lost}", kept])
        confirm(f"Return to PostgreSQL {begun.before.postgres}?", assume=yes)
    _show(major.go_back(cluster.project, begun, Steps(), lost), as_json=as_json)


def _finish(cluster: "Cluster", begun: "Record | None", *, yes: bool, as_json: bool) -> None:
    from haop.cli.output.console import Steps
    from haop.upgrade import major

    if begun and not begun.is_settled:
        raise Refused(f"{begun.summary} was interrupted", hint=begun.remedy)
    done = "no data of another version are kept"
    if begun:
        confirm(f"Delete the data of PostgreSQL {begun.unused.postgres}, {_lost_at_finish(begun)}?", assume=yes)
        major.finish(cluster, begun, Steps())
        done = f"the data of PostgreSQL {begun.unused.postgres} are deleted"
    _say(done, {"postgres": cluster.project.spec.postgres}, as_json=as_json)


def _lost_at_finish(begun: "Record") -> str:
    return "with the writes that only they have" if begun.has_returned else "and with them the way back"


def _print_plan(lines: "Iterable[str]") -> None:
    """With -q too: the question makes no sense without the plan."""
    from haop.model.text import one_line

    for line in lines:
        typer.echo(f"  {one_line(line)}", err=True)


def _document(plan: "Plan") -> dict[str, object]:
    return {
        "to": plan.conversion.new.project.spec.postgres,
        "method": "dump" if plan.conversion.by_dump else "link",
        "clone_seconds": round(plan.clone_seconds, 1),
        "outage_seconds": round(plan.outage_seconds, 1),
        "unreplicated_seconds": round(plan.unreplicated_seconds, 1),
        "commits_wait": plan.commits_wait,
        "disk_bytes": plan.disk_bytes,
        "extensions": [*plan.extensions],
        "warnings": [*plan.warnings],
    }


def _say(text: str, document: "Mapping[str, object]", *, as_json: bool) -> None:
    from haop.cli.output.console import OUT, print_json

    if as_json:
        print_json({"schema": _SCHEMA, **document})
    else:
        OUT.print(text, soft_wrap=True)


def _show(result: "Result", plan: "Plan | None" = None, *, as_json: bool) -> None:
    from haop.cli.output.console import warn

    version, seconds = result.cluster.project.spec.postgres, result.outage_seconds
    for warning in result.warnings:
        warn(warning, None)
    document = {
        "postgres": version,
        "plan": _document(plan) if plan else None,
        "outage_seconds": seconds and round(seconds, 1),
        "warnings": [*result.warnings],
    }
    stopped = f"; writes were stopped for {seconds:.1f} s" if seconds else ""
    _say(f"the cluster has PostgreSQL {version}{stopped}", document, as_json=as_json)
    if not as_json:
        _print_status(result.cluster, result.assessment)


def _print_status(cluster: "Cluster", assessment: "Assessment") -> None:
    """The exit code is that of the upgrade, as with --json; not that of the cluster's health."""
    from haop.cli.output import status
    from haop.cli.output.console import OUT

    OUT.print(status.status(cluster.project.spec, assessment))
