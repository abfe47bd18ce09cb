"""init, join, render: write the project's files."""

import os
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from haop.cli.commands import protection_options
from haop.cli.commands.protection_options import BackupOption
from haop.cli.options import JsonOption, become_owner, folder, open_cluster, warn_of_variables
from haop.model.versions import POSTGRES_VERSIONS

if TYPE_CHECKING:
    from haop.operations.init import InitResult
    from haop.project import Project

ALLOW_REMARK = (
    "only the hosts and the operators can connect: add the networks of applications to [patroni] allow in haop.toml"
)

EngineOption = Annotated[
    Literal["streaming", "patroni"], typer.Option(help="patroni: several hosts, of which a majority decides.")
]
DurabilityOption = Annotated[
    Literal["async", "sync"], typer.Option(help="sync: a commit waits until a standby has it too.")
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


def init(
    ctx: typer.Context,
    directory: Annotated[Path, typer.Argument(metavar="[DIR]", help="Folder to create; default: current.")] = Path(),
    name: Annotated[str | None, typer.Option(help="Name of the cluster; default: the folder's name.")] = None,
    nodes: Annotated[int, typer.Option(min=2, max=9, help="Number of nodes.")] = 2,
    postgres: Annotated[
        int | None,
        typer.Option(
            min=POSTGRES_VERSIONS[0], max=POSTGRES_VERSIONS[-1], help="Major version; default: newest released."
        ),
    ] = None,
    runtime: Annotated[
        Literal["compose", "local", "hosts"] | None,
        typer.Option(help="How nodes run; default: compose if Docker is available, else local processes."),
    ] = None,
    engine: EngineOption = "streaming",
    host: HostOption = None,
    durability: DurabilityOption = "async",
    database: Annotated[str, typer.Option(help="Name of the application's database and of its owner.")] = "app",
    first_port: Annotated[
        int | None, typer.Option(min=1024, max=65500, help="Port of the first node; default: free ports from 5432.")
    ] = None,
    pg_bindir: Annotated[
        Path | None, typer.Option(help="Folder of PostgreSQL's programs (or HAOP_PG_BINDIR); default: detected.")
    ] = None,
    backup: BackupOption = None,
) -> None:
    """Create a project folder for a cluster. Overwrites nothing.

    Writes haop.toml, .env with random passwords, .gitignore and stack/. On a terminal it asks for a folder for backups,
    and for an address for alerts, which goes into .env.

    \b
    Examples:
      haop init shop
      haop init shop --backup /mnt/backups/shop
      haop init shop --nodes 3 --durability sync --first-port 6000
      haop init shop --runtime local
      haop init shop --engine patroni --nodes 3 --host h1=ssh://ops@h1,10.0.0.1 --host h2=ssh://ops@h2,10.0.0.2 \\
          --host h3=ssh://ops@h3,10.0.0.3
    """
    from haop.cli.output.console import OUT
    from haop.operations.init import InitOptions, initialise
    from haop.project import CONFIG

    root = (folder(ctx) / directory).resolve()
    become_owner(root)
    is_new = not os.path.exists(root / CONFIG)  # noqa: PTH110 - any length
    protection = protection_options.choose(
        backup if is_new else None, folder(ctx), root, may_ask=is_new, is_remote=bool(host)
    )
    options = InitOptions(
        protection=protection,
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
    )
    result = initialise(root, options)
    if not result.created:
        OUT.print(f"{result.project.root} is already a project; nothing changed")
        return
    _print_summary(result)
    OUT.print("settings: haop.toml; passwords: .env; next: " + _next_command(directory))


def join(
    ctx: typer.Context,
    directory: Annotated[Path, typer.Argument(metavar="[DIR]", help="Project folder; default: current.")] = Path(),
    name: Annotated[str | None, typer.Option(help="Name of the cluster, if this machine has several.")] = None,
) -> None:
    """Write a lost project folder again, or take over a cluster on another machine. Overwrites nothing.

    On one machine it writes the files that the folder lacks, as the last haop up has applied them: haop.toml, .env,
    the certificates and stack/. With Docker Compose the whole folder may be lost; if the current one has other files,
    the project gets a sub-folder with the cluster's name.

    Over several hosts, run it in a copy of the project folder, as git has it. It reads what git does not hold, .env and
    the keys of the cluster's authority, over ssh from one of the hosts, and admits this machine's address in
    pg_hba.conf. In a copy of an adopted application's folder it also provides the database service on this machine.

    \b
    Examples:
      haop join
      haop join /srv/shop --name shop
    """
    from haop.cli.output.console import OUT
    from haop.operations.join import join
    from haop.operations.render import summary

    start = (folder(ctx) / directory).resolve()
    become_owner(start)
    done = join(start, name)
    if service := done.project.spec.hosts and done.project.spec.adopted_service:
        OUT.print(f"on this machine {service} leads to {done.project.spec.name}; next: docker compose up --detach")
        return
    if done.host:
        OUT.print(f"read .env and the cluster's authority from {done.host}; next: haop status")
        return
    root = done.project.root
    files = f"wrote {summary(done.written)}" if done.written else "no file was missing"
    step = "" if root == folder(ctx).resolve() else f"cd {quote(str(root))} && "
    OUT.print(f"{root}: cluster '{done.project.spec.name}', {files}; next: {step}haop status", soft_wrap=True)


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
    from haop.cli.output.console import OUT, print_json
    from haop.model.text import escape_controls
    from haop.operations.render import compare, refresh, summary

    cluster = open_cluster(ctx, changing=None if check else "render")
    warn_of_variables(cluster.project)
    changes = compare(cluster.project, cluster.stack()) if check else refresh(cluster)
    if as_json:
        print_json({"schema": "haop.render/1", "stale": changes.stale and check, "changed": dict(changes.diffs)})
    elif check:
        typer.echo(escape_controls("".join(changes.diffs.values())) or "stack/ is up to date", nl=not changes.stale)
    else:
        OUT.print(f"stack/: wrote {summary(changes.diffs)}" if changes.stale else "stack/ is up to date")
    if check and changes.stale:
        raise typer.Exit(3)


def warn_about_git_clean(project: "Project") -> None:
    """Warn that `git clean -x` deletes passwords and data; printed by `init` and by the first `up`."""
    from haop.cli.output.console import ERR

    if project.repository:
        content = "passwords, certificates" + ("" if project.spec.deployment.in_containers else " and all databases")
        ERR.print(
            f"{project.repository} is a git work tree: git clean -x would delete .env and .haop/ ({content})",
            style="yellow",
            soft_wrap=True,
        )
        ERR.print(
            "  hint: use git clean -fdx -e .env -e .haop; or move both out of the repository (docs/getting-started.md)",
            style="dim",
            soft_wrap=True,
        )


def _print_summary(result: "InitResult") -> None:
    from haop.cli.output.console import OUT

    root, spec = result.project.root, result.project.spec
    ports = ", ".join(f"{node.name} on {node.port}" for node in spec.nodes)
    OUT.print(f"{root}: cluster '{spec.name}', PostgreSQL {spec.postgres}, {spec.runtime}, {spec.durability}, {ports}")
    if spec.sizing:
        OUT.print(f"sized for this machine: {', '.join(map(' '.join, spec.sizing.items()))}", soft_wrap=True)
    if spec.hosts and len(spec.hosts.machines) > 1:
        OUT.print(ALLOW_REMARK, soft_wrap=True)
    if result.runtime_reason:
        OUT.print(f"runtime {spec.runtime}: {result.runtime_reason}", soft_wrap=True)
    warn_about_git_clean(result.project)


def _next_command(directory: Path) -> str:
    return "haop up" if directory == Path() else f"cd {quote(str(directory))} && haop up"
