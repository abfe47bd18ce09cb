"""Runs psql in a node's container, if the machine has none."""

from collections.abc import Sequence

from haop.model import authentication, session
from haop.model.config.spec import ClusterSpec

# The container has the passwords in memory, readable only for the same user; psql needs them in another file format.
# Ctrl-C goes to psql; the shell keeps running and removes the file.
_SCRIPT = r"""
umask 077
PGPASSFILE=$(mktemp /dev/shm/psql.XXXXXX) || exit 1
export PGPASSFILE
trap 'rm -f "$PGPASSFILE"' EXIT
trap : INT
trap 'exit 1' TERM HUP
{
    [ "$PGUSER" != postgres ] ||
        printf '127.0.0.1:5432:*:postgres:%s\n' "$(sed 's/[\:]/\\&/g' "$HAOP_SECRETS/superuser_password")"
    printf '127.0.0.1:5432:*:%s:%s\n' "$HAOP_OWNER" "$(sed 's/[\:]/\\&/g' "$HAOP_SECRETS/owner_password")"
} > "$PGPASSFILE"
psql "$@"
"""


def argv(
    container: str, secrets: str, spec: ClusterSpec, arguments: Sequence[str], *, superuser: bool, terminal: bool
) -> tuple[str, ...]:
    """The command that runs psql as the superuser or the owner, on 127.0.0.1, which the server's certificate has."""
    settings = session.interactive(superuser=superuser, public=spec.compatibility.psql_superuser)
    environment = {
        "HAOP_SECRETS": secrets,
        "HAOP_OWNER": spec.owner,
        "PGHOST": "127.0.0.1",
        "PGPORT": "5432",
        "PGUSER": session.SUPERUSER if superuser else spec.owner,
        "PGDATABASE": spec.database,
        **authentication.variables(f"{secrets}/ca.crt"),
        "PGAPPNAME": "haop psql",
        "PGOPTIONS": session.options(settings),
    }
    options = [option for name, value in environment.items() for option in ("--env", f"{name}={value}")]
    keyboard = ("--interactive", "--tty", "--env", "TERM") if terminal else ("--interactive",)
    return (
        "docker",
        "exec",
        *keyboard,
        *options,
        "--user",
        "postgres",
        container,
        "sh",
        "-c",
        _SCRIPT,
        "psql",
        *arguments,
    )
