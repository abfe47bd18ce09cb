"""init, join, render: write the project's files."""

import os
from pathlib import Path
from typing import Annotated, Literal

import typer

from haop.cli.commands.protection_options import BackupOption, NoBackupOption, OffsiteOption
from haop.cli.dialogue import warn_of_variables
from haop.cli.help import Task, listed
from haop.cli.opening import Reads, open_cluster
from haop.cli.options import JsonOption, become_owner, folder
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import Refused
from haop.model.versions import POSTGRES_VERSIONS

EngineOption = Annotated[
    Literal["streaming", "patroni"], typer.Option(help="patroni: several hosts, of which a majority decides.")
]
DurabilityOption = Annotated[
    Literal["async", "sync", "sync_strict"] | None,
    typer.Option(
        help="sync: a commit waits until a standby has it too; sync_strict: also while no standby is left. "
        "Default over hosts: sync, and from three nodes on sync_strict; else async."
    ),
]
HostOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="NAME=DOCKER,ADDRESS",
        help="A host, as h1=ssh://ops@h1,10.0.0.1 or h1=context:h1,10.0.0.1; once for each.",
    ),
]


def register(app: typer.Typer) -> None:
    app.command()(init)
    app.command()(join)
    app.command()(render)


@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())
@listed(Task.START, 1)
def init(
    ctx: typer.Context,
    directory: Annotated[Path, typer.Argument(metavar="[DIR]", help="Folder to create; default: current.")] = Path(),
    name: Annotated[str | None, typer.Option(help="Name of the cluster; default: the folder's name.")] = None,
    nodes: Annotated[int, typer.Option(min=2, max=9, help="Number of nodes.")] = 2,
    postgres: Annotated[
        int | None,
        typer.Option(min=POSTGRES_VERSIONS[0], max=POSTGRES_VERSIONS[-1], help="Major version; default: the newest."),
    ] = None,
    runtime: Annotated[
        Literal["compose", "local", "hosts"] | None,
        typer.Option(help="How nodes run; default: compose if Docker is available, else local processes."),
    ] = None,
    engine: EngineOption = "streaming",
    host: HostOption = None,
    durability: DurabilityOption = None,
    database: Annotated[str, typer.Option(help="Name of the application's database and of its owner.")] = "app",
    first_port: Annotated[
        int | None, typer.Option(min=1024, max=65500, help="Port of the first node; default: free ports from 5432.")
    ] = None,
    pg_bindir: Annotated[
        Path | None, typer.Option(help="Folder of PostgreSQL's binaries (or HAOP_PG_BINDIR); default: detected.")
    ] = None,
    web: Annotated[
        bool, typer.Option("--web", help="Also run a Django application with Redis and /api/health/; needs Compose.")
    ] = False,
    backup: BackupOption = None,
    no_backup: NoBackupOption = False,
    offsite: OffsiteOption = None,
) -> None:
    """Create a project folder for a cluster. Overwrites nothing.

    Writes haop.toml, .env with random passwords, .gitignore and stack/. The cluster gets backups; a terminal asks for
    their folder. Alerts and --offsite work as for haop protect; haop up begins the copy.

    \b
    Examples:
      haop init shop
      haop init shop --web
      haop init shop --backup /mnt/backups/shop
      haop init shop --backup /mnt/backups/shop --offsite s3://backups/shop
      haop init shop --nodes 3 --durability sync --first-port 6000
      haop init shop --runtime local
      haop init shop --engine patroni --nodes 3 --host h1=ssh://ops@h1,10.0.0.1 --host h2=ssh://ops@h2,10.0.0.2 \\
          --host h3=ssh://ops@h3,10.0.0.3
    """
    from haop.cli.commands import new_project
    from haop.core.operations.init import InitOptions
    from haop.core.project import CONFIG

    root = (folder(ctx) / directory).resolve()
    become_owner(root)
    options = InitOptions(
        name=name,
        nodes=nodes,
        postgres=postgres,
        runtime=runtime,
        engine=engine,
        durability=durability,
        database=database,
        first_port=first_port,
        bindir=str(pg_bindir.resolve()) if pg_bindir else None,
        hosts=tuple(host or ()),
        web=web,
    )
    if os.path.exists(root / CONFIG):  # noqa: PTH110 - any length
        new_project.repeat(root, directory, options, has_offsite=offsite is not None)
    else:
        new_project.create(ctx, directory, options, backup, offsite, no_backup=no_backup)


@Policy(also_on=(), lock=None, destroys=False, in_copied_folder="runs", traits=())
@listed(Task.FAILURE, 7)
def join(
    ctx: typer.Context,
    directory: Annotated[Path, typer.Argument(metavar="[DIR]", help="Project folder; default: current.")] = Path(),
    name: Annotated[str | None, typer.Option(help="Name of the cluster, if this machine has several.")] = None,
    take_over: Annotated[
        bool, typer.Option("--take-over", help="Only make this the cluster's main folder, instead of another.")
    ] = False,
) -> None:
    """Write a lost project folder again, or let this machine operate a cluster on several hosts. Overwrites nothing.

    On one machine it writes the files that the folder lacks, as the last haop up has applied them: haop.toml, .env,
    the certificates and stack/. With Docker Compose the whole folder may be lost; if the current one has other files,
    the project gets a sub-folder with the cluster's name. Only the cluster's main folder may act on the cluster; use
    --take-over in a folder that has replaced the main one, never in a copy for staging.

    Over several hosts, run it in a copy of the project folder, as git has it. It reads what git does not hold, .env and
    the keys of the cluster's CA, over ssh from one of the hosts, and admits this machine's address in
    pg_hba.conf. In a copy of an adopted application's folder it also provides the database service on this machine.

    \b
    Examples:
      haop join
      haop join /srv/shop --name shop
    """
    from haop.cli.output.setup import joined
    from haop.core.operations.join import join
    from haop.core.project import load, project_folder

    start = (folder(ctx) / directory).resolve()
    become_owner(start)
    if not take_over:
        show(joined(join(start, name), folder(ctx)))
        return
    if name:
        raise Refused("--take-over takes no --name", hint="in the project's folder: haop join --take-over")
    project_folder.take_over(project := load(start))
    show(f"{project.root} is the main folder of cluster '{project.spec.name}'")


@Policy(
    also_on=("follower", "protected container"),
    lock="etcd may be full",
    destroys=False,
    in_copied_folder="runs",
    traits=("creates state directory",),
)
@listed(Task.MAINTAIN, 5)
def render(
    ctx: typer.Context,
    check: Annotated[
        bool, typer.Option("--check", help="Write nothing; print a diff and exit with 3 if stack/ is outdated.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Update stack/ from haop.toml. Refuses if a file in stack/ was edited by hand.

    \b
    Exit codes: 0 success, 2 a file was edited by hand, 3 outdated (with --check).

    \b
    Examples:
      haop render --check
    """
    from haop.cli.output.setup import rendered
    from haop.core.operations.render import compare, refresh

    cluster = open_cluster(ctx, changing=None if check else "render", reads=Reads.FOLDER)
    warn_of_variables(cluster.project)
    show(rendered(compare(cluster.project, cluster.stack()) if check else refresh(cluster), check=check), as_json)
