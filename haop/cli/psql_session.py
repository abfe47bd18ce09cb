"""Runs psql on the terminal, and adds a hint if it lacked rights."""

import os
import re
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from pathlib import Path
from typing import IO

from haop.addons.connect import psql
from haop.addons.connect.login import Login, rights_hint
from haop.cli.output.console import ERR
from haop.cli.psql_arguments import PsqlArguments
from haop.core.cluster import Cluster
from haop.errors import Degraded, HaopError, Refused
from haop.restore.sql_file import INCOMPLETE

# psql shows no SQLSTATE, so this matches the messages of insufficient_privilege; only a hint depends on it.
_DENIED = re.compile(rb"(?:ERROR|FATAL): +(?:42501: )?(?:permission denied|must be |must have )|no password supplied")

_SCHEMA_REMARK = "as superuser, write table names with their schema: public.orders, \\dt public.*"
_OVERLAP = 200  # a message may be split across two reads


def run(cluster: Cluster, login: Login, given: PsqlArguments) -> int:
    """Run psql, and return the exit code of `haop psql`."""
    with _input_for_container(cluster, given) as stdin:
        start = partial(_psql_of(cluster, login), [*login.arguments, *given.for_psql()], stdin=stdin)
        errors = _ErrorSearch()
        has_file = given.has("-f", "--file")
        is_interactive = not has_file and os.isatty(0) and os.isatty(1)  # a pipe would delay errors past the prompt
        if login.is_superuser and ERR.is_terminal:
            ERR.print(_SCHEMA_REMARK, style="dim")
        is_watched = has_file or not (is_interactive or login.is_superuser)
        code = start(superuser=login.is_superuser, on_stderr=errors.feed if is_watched else None)
    if code and errors.is_incomplete:
        return Degraded.exit_code
    if login.is_superuser and code and not ERR.is_terminal:
        ERR.print(_SCHEMA_REMARK)
    # Without ON_ERROR_STOP, a script with errors exits with 0.
    if not login.is_superuser and (code if is_interactive else errors.is_denied):
        hint = f"haop psql connects as {login.role}; " + rights_hint(cluster, login.role, login.database)
        ERR.print(f"hint:  {hint}", markup=False, soft_wrap=True)
    return HaopError.exit_code if code else 0


def _psql_of(cluster: Cluster, login: Login) -> Callable[..., int]:
    if cluster.deployment.manages_nodes:
        return partial(psql.psql, cluster, login.node)
    from haop.steps.protect import psql as in_container

    return partial(in_container.psql, cluster, login.role)


def _input_for_container(cluster: Cluster, given: PsqlArguments) -> AbstractContextManager[IO[bytes] | None]:
    """Open the file of -f, and let `given` name standard input: a container does not see this machine's files."""
    if cluster.runtime.psql():
        return nullcontext()
    files = [(name, path) for name, path in given.options if name in {"-f", "--file"} and path]
    if len(files) > 1 or given.has("-o", "--output", "-L", "--log-file"):
        raise Refused(
            "psql runs in the database's container, where it cannot use these files",
            hint="redirect instead: cat a.sql b.sql | haop psql > result.txt",
        )
    if not files:
        return nullcontext()
    name, path = files[0]
    if path == "-":
        return nullcontext()
    given.options[given.options.index((name, path))] = (name, "-")
    try:
        return Path(path).open("rb")
    except OSError as error:
        raise Refused(f"cannot read {path}: {error.strerror}") from error


class _ErrorSearch:
    """Searches psql's errors piece by piece, because a script may write more than fits into memory."""

    def __init__(self) -> None:
        self.is_denied = False
        self.is_incomplete = False  # the file of an undo says so
        self._recent = b""

    def feed(self, data: bytes) -> None:
        self._recent = self._recent[-_OVERLAP:] + data
        self.is_denied |= bool(_DENIED.search(self._recent))
        self.is_incomplete |= INCOMPLETE.encode() in self._recent
