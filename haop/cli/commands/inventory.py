"""list: the projects on this machine, and the PostgreSQL containers that haop does not protect."""

import typer

from haop.cli import defer_collection, habits
from haop.cli.dialogue import Terminal
from haop.cli.help import Task, listed
from haop.cli.options import JsonOption, folder
from haop.cli.output import show
from haop.cli.policy import Policy


def register(app: typer.Typer) -> None:
    app.command("list")(list_projects)


@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())
@listed(Task.DIAGNOSE, 0)
@habits.hints(
    {
        "": "haop list shows all projects; for one of them: haop -C FOLDER status",
        "-a --all": "omit it: stopped projects are always shown",
        "--format -q --quiet --filter": "for a script: haop list --json",
    }
)
def list_projects(ctx: typer.Context, as_json: JsonOption = False) -> None:
    """List this machine's projects, and the databases without backups.

    It works in any folder, and changes nothing. It shows your own projects, and for root those of all users. All
    are asked at once; one that is silent for 15 seconds has the health "unknown". Below them stand the
    PostgreSQL containers that haop does not protect, each with the command that protects it, or the reason why none
    does. After haop protect --all, it says whether the one recovery file brings the machine back.

    \b
    Columns:
      Folder           the project folder; a long one is shown by its end
      Step             protected, adopted, cluster (new, on Compose), local, follower, hosts, or files (only snapshots)
      Health           healthy only if a backup can restore it; else no backup, running (the backups are unknown),
                       following, degraded, no primary, two primaries, stopped or unknown
      Restorable here  the age of the latest state that the backups can restore; none, gap or unknown
      From store       the same for the offsite store
      Needs up         yes if the last haop up there was that of another version of haop

    \b
    Exit codes: 0 no project has a problem, 3 one has. Backups that you have turned off are no problem.

    \b
    Examples:
      haop list
      haop list --json | jq -r '.projects[] | select(.needs_up) | .folder'
    """
    defer_collection()
    from haop.cli.output.inventory import result
    from haop.diagnostics.inventory.survey import survey

    show(result(survey(folder(ctx), Terminal().remark)), as_json)
