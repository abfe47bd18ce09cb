"""psql, dsn: how to connect."""

import os
import pwd
import re
import select
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer
from typer.core import TyperCommand

from haop.cli.options import JsonOption, node_argument, open_cluster
from haop.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Callable

    from haop.cli.psql_arguments import PsqlArguments
    from haop.cluster import Cluster
    from haop.connect.formats import Target

_PSQL_OPTIONS = "haop.psql_options"
# psql shows no SQLSTATE, so this matches the messages of insufficient_privilege; only a hint depends on it.
_DENIED = re.compile(rb"(?:ERROR|FATAL): +(?:42501: )?(?:permission denied|must be |must have )|no password supplied")

_OVERLAP = 200  # a message may be split across two reads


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

    For scripts that expect the superuser, set psql_superuser = true under [compatibility] in haop.toml: then psql
    always connects as postgres, with the schema public in search_path.

    \b
    Exit codes: 0 success, 1 psql failed, 2 no standby is streaming, 4 no primary or two primaries.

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
    from haop.connect import psql as operation
    from haop.model.settings import SUPERUSER

    cluster = _open_as_same_user(ctx)
    spec, given = cluster.project.spec, ctx.meta[_PSQL_OPTIONS]
    names = {"postgres", *(each.name for each in spec.all_databases)}
    if node in names - {each.name for each in spec.nodes} and not database:  # psql DBNAME
        node, database = None, node
    if sum((node is not None, primary, standby)) > 1:
        raise Refused("give only one of: a node, --primary, --standby")
    if superuser and username not in {None, SUPERUSER}:
        raise Refused(f"--superuser is the role {SUPERUSER}, not {username}", hint="omit --superuser or -U")
    role = operation.NodeRole.STANDBY if standby else operation.NodeRole.PRIMARY
    chosen = cluster.require_node(node) if node else operation.choose(cluster, role)
    default_database, user = spec.database_and_role(database, username)
    # With --list, psql would connect to the database postgres, which is closed to the owner.
    if given.has("-l", "--list") or default_database != spec.database:
        database = default_database
    if user in spec.roles and not (superuser or spec.compatibility.psql_superuser):
        username = user
    as_superuser = superuser or username == SUPERUSER
    if username == SUPERUSER:  # haop may log in as a superuser of its own, which takes that role
        username = None
    if not cluster.runtime.psql():
        _bring_file_into_container(given)
    login = [f"--{name}={value}" for name, value in (("dbname", database), ("username", username)) if value]
    run = partial(operation.psql, cluster, chosen, [*login, *given.for_psql()])
    if spec.compatibility.psql_superuser:
        operation.require_safe_public(cluster, chosen)
        code = run(superuser=True)
    elif as_superuser:
        code = _psql_as_superuser(run)
    else:
        code = _psql_as_role(run, f"haop psql connects as {user}; {_rights_hint(cluster, user, default_database)}")
    if code:
        raise typer.Exit(1)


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
            help="For another machine: print a shell script that writes the authority's certificate to FILE there, "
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

    \b
    Examples:
      haop dsn --format jdbc --from network
      haop dsn --format node-postgres --route endpoint
      haop dsn --database wiki --route pooler
      haop dsn --script /etc/shop/ca.crt | ssh root@app sh
      psql "$(haop dsn)"
      (set -a; eval "$(haop dsn --read --format env --show-password)"; pg_dump > shop.sql)
    """
    from haop.cli.output.console import ERR, print_json
    from haop.connect import formats
    from haop.connect.dsn import ROUTES, chosen, for_remote_client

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
    if as_json:
        print_json(
            {
                "schema": "haop.dsn/1",
                "format": form,
                "dsn": text,
                "user": target.user,
                "database": target.database,
                "hosts": [{"host": host.host, "port": host.port} for host in target.hosts],
                "read": read,
                "from": origin,
                "root_certificate": target.ca,
                "password": target.password,
            }
        )
        return
    typer.echo(text)
    remarks = (*_login_remarks(cluster, target, of[0]), *_dsn_remarks(target, form, origin))
    for remark in (*remarks, *(_script_remarks(cluster, target) if script else ())):
        ERR.print(remark, style="dim", soft_wrap=True)


def _bring_file_into_container(given: "PsqlArguments") -> None:
    """A container does not see this machine's files, so the file of -f becomes standard input."""
    files = [(name, path) for name, path in given.options if name in {"-f", "--file"} and path]
    if len(files) > 1 or given.has("-o", "--output", "-L", "--log-file"):
        raise Refused(
            "this machine has no psql, and the one in the node's container cannot use these files",
            hint="redirect instead: cat a.sql b.sql | haop psql > result.txt",
        )
    for name, path in files:
        if path != "-":
            try:
                with Path(path).open("rb") as file:
                    os.dup2(file.fileno(), 0)
            except OSError as error:
                raise Refused(f"cannot read {path}: {error.strerror}") from error
            given.options[given.options.index((name, path))] = (name, "-")


def _psql_as_superuser(run: "Callable[..., int]") -> int:
    from haop.cli.output.console import ERR

    remark = "as superuser, write table names with their schema: public.orders, \\dt public.*"
    if ERR.is_terminal:
        ERR.print(remark, style="dim")
    if (code := run(superuser=True)) and not ERR.is_terminal:
        ERR.print(remark)
    return code


def _rights_hint(cluster: "Cluster", role: str, database: str) -> str:
    """What to do if the server refuses that role something."""
    from haop.model.config.sections import PSQL_SETTING

    spec = cluster.project.spec
    if role == spec.owner:
        return f"if permission is denied, add --superuser, or for existing scripts set {PSQL_SETTING}"
    if role not in spec.roles:
        return f"haop has only the passwords of {', '.join((spec.owner, *spec.roles))}"
    if role not in cluster.accounts.known_passwords:
        return f"write {spec.password_key(role)} into .env, then: haop up"
    return f'it has only the rights that you grant, such as: GRANT CONNECT ON DATABASE "{database}" TO "{role}"'


def _psql_as_role(run: "Callable[..., int]", hint: str) -> int:
    """The exit code does not show a lack of rights: without ON_ERROR_STOP, a script with errors exits with 0."""
    from haop.cli.output.console import ERR

    if os.isatty(0) and os.isatty(1):  # through a pipe, an error could appear after the next prompt
        code = run(superuser=False)
        may_lack_rights = bool(code)
    else:
        with _watch_stderr(_DENIED) as denied:
            code = run(superuser=False)
        may_lack_rights = denied.is_set()
    if may_lack_rights:
        ERR.print(f"hint:  {hint}", markup=False, soft_wrap=True)
    return code


def _open_as_same_user(ctx: typer.Context) -> "Cluster":
    """Refuse if root would switch to the folder's owner: psql of that user could type into root's terminal."""
    before = os.geteuid()
    cluster = open_cluster(ctx)
    if os.geteuid() != before:
        user = pwd.getpwuid(os.geteuid()).pw_name
        raise Refused(f"root cannot open psql in a project of {user}", hint=f"sudo -u {user} haop psql")
    return cluster


def _script_remarks(cluster: "Cluster", target: "Target") -> "Iterator[str]":
    hosts = cluster.project.spec.hosts
    if (host := target.hosts[0].host).startswith("127."):
        yield f"{host} works only on a machine of the cluster; for others, set listen and allow under [endpoint]"
    elif not target.direct:
        yield "that machine's address must be in allow under [endpoint] in haop.toml"
        if hosts and len(hosts.machines) > 1:
            others = ", ".join(each.address for each in hosts.machines[1:])
            yield f"this address is lost with its host; {others} also work"
    elif hosts and hosts.allow is not None:
        yield "unless that machine is a host, its address must be in allow under [patroni] in haop.toml"


def _login_remarks(cluster: "Cluster", target: "Target", database: str) -> "Iterator[str]":
    spec, role = cluster.project.spec, target.user
    if target.password is None:
        yield f"the password is {spec.password_key(role)} in .env; to include it: --show-password"
    if spec.database_and_role(database, None)[1] != role:
        yield f'{role} does not own {database}, so it needs: GRANT CONNECT ON DATABASE "{database}" TO "{role}"'


def _dsn_remarks(target: "Target", form: str, origin: str) -> "Iterator[str]":
    from haop.connect.formats import remarks

    yield from remarks(target, form)
    if target.ca and origin == "network":
        yield f"haop's services have the certificate at {target.ca}; in other containers, mount .haop/tls/ca.crt there"


@contextmanager
def _watch_stderr(pattern: re.Pattern[bytes]) -> Iterator[threading.Event]:
    """Yields an event that is set, after the block, if the pattern was written to standard error.

    Standard output is redirected too if it goes to the same file or pipe, so that both keep their order.
    """
    matched, finished = threading.Event(), threading.Event()
    descriptors = (1, 2) if os.path.sameopenfile(1, 2) and not os.isatty(1) else (2,)
    original, (source, sink) = os.dup(2), os.pipe()
    copying = threading.Thread(target=_copy, args=(source, original, pattern, matched, finished), daemon=True)
    copying.start()
    for descriptor in descriptors:
        os.dup2(sink, descriptor)
    os.close(sink)
    try:
        yield matched
    finally:
        for descriptor in descriptors:
            os.dup2(original, descriptor)
        finished.set()
        copying.join()
        os.close(original)


def _copy(
    source: int, target: int, pattern: re.Pattern[bytes], matched: threading.Event, finished: threading.Event
) -> None:
    """Copy the pipe to `target`. If its reader exits, close the pipe, so the writer gets SIGPIPE as without haop."""
    recent = b""
    with suppress(OSError), os.fdopen(source, "rb", buffering=0) as pipe:
        while True:
            was_finished = finished.is_set()
            if not select.select([pipe], [], [], 0.1)[0]:
                if was_finished:  # a process in the background keeps the pipe open
                    return
                continue
            if not (data := pipe.read(2**16)):
                return
            recent = recent[-_OVERLAP:] + data
            if pattern.search(recent):
                matched.set()
            while data:
                data = data[os.write(target, data) :]
