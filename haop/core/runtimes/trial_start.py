"""The script that starts a server on throwaway data, to see whether a node would start with a configuration.

`postgres -C` only parses the settings. Libraries, shared memory and TLS fail later, and only at a start.
"""

import shlex
from collections.abc import Mapping
from pathlib import PurePosixPath

from haop.clients.postgres.log import startup_errors

SECONDS = 300
_SECRETS = frozenset({"ca.crt", "server.crt", "server.key", "node.crt", "node.key", "environment"})

_BEGIN = """
exec </dev/null
umask 077
export LC_ALL=C
folder=$(mktemp -d /tmp/haop.XXXXXX) && cd "$folder" || exit
trap 'pg_ctl stop -m immediate -D "$folder/data" >/dev/null 2>&1; rm -rf "$folder"' EXIT
trap 'exit 1' INT TERM
"""
# The server has no network, and must not write to the owner's archive. Running nodes may hold all huge pages.
_START = """
initdb -D data -U postgres --auth=trust --no-locale --encoding=UTF8 --no-sync >/dev/null || exit
cat settings - >data/postgresql.conf <<END
listen_addresses = ''
unix_socket_directories = '$folder'
port = 5432
archive_mode = off
fsync = off
logging_collector = off
$(if grep -qs '^HugePages_Total: *[1-9]' /proc/meminfo; then echo 'huge_pages = try'; fi)
END
if [ -f node.crt ]; then mv node.crt server.crt; mv node.key server.key; fi  # their names over hosts
if [ -f server.crt ]; then
    mv server.crt server.key ca.crt data/
    printf '%s\\n' 'ssl = on' "ssl_ca_file = 'ca.crt'" >>data/postgresql.conf
fi
if ! (if [ -f environment ]; then . ./environment; fi; pg_ctl start -t 120 -D data -l log >/dev/null 2>&1); then
    grep -v -e 'LOG:  starting' -e 'LOG:  listening' -e 'LOG:  database system' -e 'HINT:  ' log | tail -n 3 >&2
    exit 1
fi
psql -XAtqw -h "$folder" -p 5432 -U postgres -d postgres -c '' >/dev/null
"""


def script(bindir: str | None, settings: str, secrets: Mapping[PurePosixPath, str]) -> str:
    """Return a script that fails unless a server starts with these settings and a node's secrets, and lets a client in.

    The script contains those secrets. Without `bindir` the programs come from `PATH`.
    """
    files = {
        "settings": f"{settings}\n",
        **{path.name: text for path, text in secrets.items() if path.name in _SECRETS},
    }
    writes = "".join(f"printf %s {shlex.quote(text)} >{name}\n" for name, text in files.items())
    path = f"PATH={shlex.quote(bindir)}:$PATH" if bindir else ""
    # In braces, so that a shell has read all of it from its standard input before it begins.
    return f"{{\n{path}{_BEGIN}{writes}{_START}exit\n}}\n"


def reason(output: str) -> str:
    """Return why the script has failed, from its output."""
    return startup_errors(" / ".join(output.splitlines()[-3:])) or "the server was killed, perhaps for lack of memory"
