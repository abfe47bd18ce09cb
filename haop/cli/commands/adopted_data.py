"""adopt --use-files, --discard-files and --afresh: replace the data of an adopted cluster."""

from typing import TYPE_CHECKING

import typer

from haop.cli.options import confirm, confirm_name, open_cluster
from haop.errors import HaopError

if TYPE_CHECKING:
    from haop.cluster import Cluster
    from haop.operations.status import Assessment


def run(ctx: typer.Context, action: str, named: str | None, *, dry_run: bool, yes: bool, as_json: bool) -> None:
    from haop.adoption.record import Record
    from haop.cli.output.console import print_json

    cluster = open_cluster(ctx, changing=f"adopt {action}")
    if named and (state := Record.read(cluster.project.root)):
        state.require_named(named)
    replace = {"--afresh": _afresh, "--use-files": _use_files, "--discard-files": _discard_files}[action]
    replace(cluster, dry_run=dry_run, yes=yes)
    if as_json:
        print_json({"schema": "haop.adopt.data/1", "action": action.removeprefix("--"), "done": not dry_run})


def report(assessment: "Assessment", done: str, way_back: str = "") -> None:
    """Print the problems of the cluster.

    Raises:
        HaopError: the application cannot work.
    """
    from haop.adoption.adopt import outages
    from haop.cli.output.console import warn
    from haop.model.finding import Severity

    failures = outages(assessment)[:1]
    for finding in assessment.findings:
        if finding.severity is not Severity.INFO and finding not in failures:
            warn(finding.message, finding.hint)
    if failures:
        raise HaopError(f"{done}, but {failures[0].message}", hint=f"{failures[0].hint}{way_back}")


def _afresh(cluster: "Cluster", *, dry_run: bool, yes: bool) -> None:
    from haop.adoption import afresh
    from haop.cli.output.console import Steps

    state, service = afresh.plan(cluster)
    _say(
        f"plan: delete all data of the service {service} (the cluster {cluster.project.spec.name}), and its added roles"
    )
    _say("then create the database POSTGRES_DB, and run the service's init scripts")
    if dry_run:
        return
    if not yes:
        confirm_name("This deletes the application's data.", cluster.project.spec.name)
    report(afresh.execute(cluster, state, Steps()), "the database is new")
    _say("the database is new; start or restart your application")


def _use_files(cluster: "Cluster", *, dry_run: bool, yes: bool) -> None:
    from haop.adoption import put_back
    from haop.cli.output.console import Steps

    node = put_back.find(cluster, Steps())
    volume = cluster.project.spec.adopted[node]
    _say(f"plan: restore the cluster from the files in {volume}, and clone the other nodes from them")
    _say("what was written after they were copied is no longer in the database; another node keeps it in a folder")
    if dry_run:
        return
    confirm("Restore from these files?", assume=yes)
    assessment, deletion = put_back.use(cluster, node, Steps())
    if deletion:
        _say(f"the data that the cluster had are kept; to delete them: {deletion}")
    report(assessment, "the cluster has the data of these files")
    _say("the cluster has the data of these files")


def _discard_files(cluster: "Cluster", *, dry_run: bool, yes: bool) -> None:
    from haop.adoption import put_back
    from haop.cli.output.console import Steps

    node = put_back.find(cluster, Steps())
    _say(f"plan: delete the data in {cluster.project.spec.adopted[node]}, and go on with those of the other nodes")
    if dry_run:
        return
    confirm("Delete these files?", assume=yes)
    report(put_back.discard(cluster, node, Steps()), "the files are deleted")
    _say("the files are deleted; the cluster goes on with its own data")


def _say(text: str) -> None:
    from haop.cli.output.console import ERR

    ERR.print(text, soft_wrap=True)
