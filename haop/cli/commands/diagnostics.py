"""check, doctor: verify replication; find problems, explain them, and fix the safe ones."""

from typing import Annotated

import typer

from haop.cli import defer_collection
from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, load_project, open_cluster
from haop.cli.options import JsonOption, YesOption
from haop.cli.output import Result, show, styled
from haop.cli.policy import Policy, When
from haop.errors import HaopError


def register(app: typer.Typer) -> None:
    app.command()(check)
    app.command()(doctor)


def _validate_url(value: str | None) -> str | None:
    from haop.model.config.drills import is_valid_url

    if value is not None and not is_valid_url(value, path=True):
        raise typer.BadParameter(f"expected a URL such as http://127.0.0.1:8000/api/health/, not {value!r}")
    return value


@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())
@listed(Task.DIAGNOSE, 4)
def check(
    ctx: typer.Context,
    contents: Annotated[
        bool,
        typer.Option("--contents", help="Also compare table contents by checksum; reads every table on every node."),
    ] = False,
    url: Annotated[
        str | None,
        typer.Option(metavar="URL", callback=_validate_url, help="Health endpoint of an application to check."),
    ] = None,
    database: Annotated[
        str | None, typer.Option("--database", "-d", metavar="NAME", help="Compare only the tables of this database.")
    ] = None,
    username: Annotated[
        str | None,
        typer.Option("--username", "-U", metavar="ROLE", help="Check that this role of haop.toml can connect."),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Verify replication, table contents and access on all nodes.

    Each table is compared at one WAL position. Writes to the table wait until the standbys have replayed the WAL up to
    that position, at most one second; they do not wait while the table is read. What cannot be compared is listed.

    \b
    Checks:
      replay            every standby replays a token written on the primary, and how long that takes
      read-only         every standby refuses writes (SQLSTATE 25006)
      replication-role  the replication role can only replicate
      tls               every node and every replication connection uses TLS, if the PostgreSQL build has it
      pg_hba            every line requires scram-sha-256 or rejects, on every node
      login             the owner of each of the [[databases]], or the role of --username, can connect on every node
      rows, contents    every table has the same number of rows on all nodes; with --contents, the same contents
      others            other findings of haop status: archiving fails, an application cannot connect or write
      application       with --url: the endpoint reports the databases correctly, and the application uses the primary

    \b
    Outcomes: ok, different, not compared (the check could not run), skipped (nothing to compare, as expected)
    Exit codes: 0 no differences, 3 differences found, 4 no primary or two primaries, 5 some checks could not run.

    \b
    Examples:
      haop check
      haop check --database wiki --username reports
      haop check --url http://127.0.0.1:8000/api/health/
      haop check --contents --json | jq '.checks[] | select(.outcome != "ok")'
    """
    from haop.cli.output.check import failure, result
    from haop.core.operations.status import observe
    from haop.diagnostics.check.run import check as operation

    cluster = open_cluster(ctx)
    try:
        checked = operation(cluster, Terminal(), contents=contents, url=url, database=database, role=username)
    except HaopError as error:
        show(failure(cluster.project.spec, error, lambda: observe(cluster)), as_json)
        raise
    show(result(cluster.project.spec, checked), as_json)


@Policy(
    also_on=("follower", "protected container"),
    lock=None,
    destroys=False,
    in_copied_folder=When(given=("fix",)),
    traits=("reports lost state",),
)
@listed(Task.DIAGNOSE, 1)
def doctor(
    ctx: typer.Context,
    fix: Annotated[
        bool, typer.Option("--fix", help="Fix what is safe to fix, then check again. Asks before it drops a slot.")
    ] = False,
    yes: YesOption = False,
    as_json: JsonOption = False,
) -> None:
    """Find problems, and explain how to fix them.

    It begins with five lines: whether the cluster survives a crashed server, a reboot, a dropped table and a lost
    machine, and whether it sends a message. Each says yes, with the last drill that proved it, or no, with the next
    step. They do not change the exit code.

    Checks project, machine, servers and containers. Changes nothing without --fix. Also works while the cluster is
    down: checks that cannot run are listed as not examined, with the reason, and never count as passed. Over several
    hosts it also prints the firewall rules that each host needs.

    \b
    Columns:
      severity  error: affects clients now, or at the next failure; warning: less than configured; info
      code      name of the check, the same in --json
      why       why the check matters, and where the problem was found
      fix       what to do

    \b
    --fix changes only the following, and records each change in haop events:
      file modes of .env and of secrets; missing lines in .gitignore; an outdated stack/ without manual edits;
      the restart policy of a fenced container; missing slots; slots that belong to no node (asks, or --yes);
      etcd's NOSPACE alarm; secrets in a build context or a mount of the application (moved, and linked);
      backups in a build context or the Compose folder (the same; the backup services restart)

    \b
    Exit codes: 0 no errors, 3 errors, 4 no primary or two primaries, 5 no errors, but a check failed to run.

    \b
    Examples:
      haop doctor
      haop doctor --fix --yes
      haop doctor --json | jq '.checks[] | select(.outcome == "found")'
    """
    defer_collection()
    from haop.cli.output.doctor import fix_line, result
    from haop.core.cluster import command_lock
    from haop.core.project import migration, unfinished
    from haop.diagnostics.doctor.examination import apply_fixes, examine

    project = load_project(ctx, reads=Reads.FOLDER if fix else Reads.FOLDER_IF_VALID)
    unfinished.require_allowed(project, "doctor")
    if not fix:
        show(result(examine(project), ()), as_json)
        return
    ctx.with_resource(command_lock.held(project, None, "doctor --fix"))  # another one could change what is examined
    migration.migrate_if_needed(project)
    examination, done = apply_fixes(
        project,
        examine(project),
        confirm=lambda each: not each.question or Terminal(yes).allows(each.question),
        report=lambda each: show(Result([styled(fix_line(each), err=True)])),
    )
    show(result(examination, done), as_json)
