"""psql, dsn: how to connect."""

import os
import pwd
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer
from typer.core import TyperCommand

from haop.cli import habits
from haop.cli.help import Task, listed
from haop.cli.opening import open_cluster
from haop.cli.options import JsonOption, node_argument
from haop.cli.output import show
from haop.cli.policy import Policy
from haop.errors import Refused

if TYPE_CHECKING:
    from haop.core.cluster import Cluster

_PSQL_OPTIONS = "haop.psql_options"


class PassThroughCommand(TyperCommand):
    """A command that passes psql's options on to psql."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse only haop's own arguments."""
        from haop.cli import psql_arguments

        if ctx.resilient_parsing:  # shell completion, of a line that is not finished
            return super().parse_args(ctx, args)
        ctx.meta[_PSQL_OPTIONS] = arguments = psql_arguments.split(args)
        return super().parse_args(ctx, arguments.own)

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Add psql's options to the usage line."""
        return [*super().collect_usage_pieces(ctx), "[PSQL-OPTIONS]"]


def register(app: typer.Typer) -> None:
    app.command(cls=PassThroughCommand)(psql)
    app.command()(dsn)


@Policy(also_on=("follower", "protected container"), lock=None, destroys=False, in_copied_folder="refused", traits=())
@listed(Task.CONNECT, 1)
@habits.hints({"": "name one node; the database and the role are options: haop psql NODE -d DATABASE -U ROLE"})
def psql(
    ctx: typer.Context,
    node: Annotated[str | None, node_argument("Connect to this node, primary or standby.", optional=True)] = None,
    primary: Annotated[bool, typer.Option("--primary", help="Connect to the primary (default).")] = False,
    standby: Annotated[bool, typer.Option("--standby", help="Connect to the first streaming standby.")] = False,
    _command: Annotated[  # for the help: it reaches psql with psql's other options, in their order
        list[str] | None,
        typer.Option("--command", "-c", metavar="SQL", help="Run this statement and exit; repeatable."),
    ] = None,
    database: Annotated[
        str | None,
        typer.Option(
            "--database",
            "--dbname",
            "-d",
            metavar="NAME",
            help="Another database; one that is not in haop.toml may need --superuser.",
        ),
    ] = None,
    username: Annotated[
        str | None,
        typer.Option(
            "--username",
            "-U",
            metavar="ROLE",
            help="Another role. postgres is --superuser; psql asks for a password that .env lacks.",
        ),
    ] = None,
    superuser: Annotated[
        bool, typer.Option("--superuser", help="Connect as postgres; write table names with their schema.")
    ] = False,
) -> None:
    """Open psql on the application's database.

    Connects as the owner of that database, or of the one of --database. Uses psql of this machine, or the one in the
    node's container. The options of psql work, except host and port; arguments after -- are passed on unread. Tables
    that you create belong to the application.

    With --superuser, search_path is empty, so that a function left by the application's owner cannot run with your
    rights. Write the schema: public.orders, \\dt public.*, CREATE EXTENSION pg_stat_statements SCHEMA public.

    \b
    Exit codes: 0 success, 1 psql failed, 2 no standby is streaming, 3 the file of an undo has run, but something
    is missing or unknown, 4 no primary or two primaries.

    \b
    Examples:
      haop psql
      haop psql --standby -c "SELECT pg_is_in_recovery()"
      haop psql -tAc "SELECT count(*) FROM orders"
      haop psql db2 --csv -v ON_ERROR_STOP=1 -f report.sql
      haop psql --superuser -c "SELECT * FROM pg_stat_replication"
      haop psql -d wiki -U reports
      haop psql < changes.sql
    """
    from haop.addons.connect import login
    from haop.cli import psql_session

    cluster, given = _open_as_same_user(ctx), ctx.meta[_PSQL_OPTIONS]
    chosen = login.choose(
        cluster,
        node,
        database,
        username,
        primary=primary,
        standby=standby,
        superuser=superuser,
        lists=given.has("-l", "--list"),
    )
    if code := psql_session.run(cluster, chosen, given):
        raise typer.Exit(code)


@Policy(also_on=("follower",), lock=None, destroys=False, in_copied_folder="refused", traits=())
@listed(Task.CONNECT, 2)
def dsn(
    ctx: typer.Context,
    form: Annotated[
        Literal[
            "libpq",
            "django",
            "sqlalchemy",
            "asyncpg",
            "jdbc",
            "npgsql",
            "go",
            "go-pq",
            "node",
            "node-postgres",
            "prisma",
            "rails",
            "pdo",
            "env",
        ],
        typer.Option(
            "--format",
            help="Driver. go: pgx; go-pq: lib/pq; node: postgres.js; env: variables for a shell or an env_file.",
        ),
    ] = "libpq",
    database: Annotated[
        str | None,
        typer.Option("--database", "-d", metavar="NAME", help="A database of haop.toml; default: the role's."),
    ] = None,
    username: Annotated[
        str | None,
        typer.Option("--username", "-U", metavar="ROLE", help="A role of haop.toml; default: the database's owner."),
    ] = None,
    read: Annotated[bool, typer.Option("--read", help="For reading: prefer a standby.")] = False,
    origin: Annotated[
        Literal["host", "network"],
        typer.Option("--from", help="Where clients run. host: this machine; network: the stack's own network."),
    ] = "host",
    route: Annotated[
        Literal["direct", "endpoint", "pooler"],
        typer.Option(help="direct: all nodes; endpoint: one address, see [endpoint] in haop.toml; pooler: PgBouncer."),
    ] = "direct",
    script: Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="For another machine: print a shell script that writes the CA's certificate to FILE there, "
            "and prints the string.",
        ),
    ] = None,
    show_password: Annotated[bool, typer.Option("--show-password", help="Include the password.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Print the connection string for an application.

    By default it contains all nodes, and the driver finds the primary. node-postgres, Prisma and lib/pq take only one
    host: they need --route endpoint, whose one address always leads to the primary.

    By default it is for the application's database and its owner. Without --show-password, most drivers read the
    password from PGPASSWORD or the file in PGPASSFILE (Django: from DATABASE_PASSWORD).

    A standby that replays an ALTER TABLE, a DROP or a TRUNCATE cancels a dump after 10 seconds, with "conflict with
    recovery". Run the dump again, or on the primary by leaving out --read.

    \b
    Examples:
      haop dsn --format jdbc --from network
      haop dsn --format node-postgres --route endpoint
      haop dsn --database wiki --route pooler
      haop dsn --script /etc/shop/ca.crt | ssh root@app sh
      psql "$(haop dsn)"
      (set -a; eval "$(haop dsn --read --format env --show-password)"; pg_dump > shop.sql)
    """
    from haop.addons.connect import formats
    from haop.addons.connect.dsn import ROUTES, chosen, for_remote_client
    from haop.cli.output.dsn import result

    if script is not None and (as_json or origin == "network"):
        raise Refused("--script prints a script for another machine", hint="omit --json and --from network")
    cluster = open_cluster(ctx)
    of, read = chosen(cluster, database, username), read or cluster.project.spec.follows
    target = ROUTES[route](cluster, read=read, network=origin == "network", show_password=show_password, of=of)
    if script is None:
        text = formats.FORMATS[form](target)
    else:
        target, certificate = for_remote_client(cluster, target, script)
        text = formats.script(formats.FORMATS[form](target), script, certificate)
    show(
        result(cluster, target, text, form=form, origin=origin, read=read, database=of[0], script=bool(script)), as_json
    )


def _open_as_same_user(ctx: typer.Context) -> Cluster:
    """Refuse if root would switch to the folder's owner: psql of that user could type into root's terminal."""
    before = os.geteuid()
    cluster = open_cluster(ctx)
    if os.geteuid() != before:
        user = pwd.getpwuid(os.geteuid()).pw_name
        raise Refused(f"root cannot open psql in a project of {user}", hint=f"sudo -u {user} haop psql")
    return cluster
