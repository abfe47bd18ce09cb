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
from haop.errors import Refused

# psql shows no SQLSTATE, so this matches the messages of insufficient_privilege; only a hint depends on it.
_DENIED = re.compile(rb"(?:ERROR|FATAL): +(?:42501: )?(?:permission denied|must be |must have )|no password supplied")

_OVERLAP = 200  # a message may be split across two reads


def run(cluster: Cluster, login: Login, given: PsqlArguments) -> int:
    """Run psql, and return its exit code."""
    with _input_for_container(cluster, given) as stdin:
        start = partial(_psql_of(cluster, login), [*login.arguments, *given.for_psql()], stdin=stdin)
        if cluster.project.spec.compatibility.psql_superuser:
            psql.require_safe_public(cluster, login.node)
            return start(superuser=True)
        if login.is_superuser:
            return _psql_as_superuser(start)
        hint = f"haop psql connects as {login.role}; " + rights_hint(cluster, login.role, login.database)
        return _psql_as_role(start, hint, is_interactive=not stdin and os.isatty(0) and os.isatty(1))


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


def _psql_as_superuser(run: Callable[..., int]) -> int:
    remark = "as superuser, write table names with their schema: public.orders, \\dt public.*"
    if ERR.is_terminal:
        ERR.print(remark, style="dim")
    if (code := run(superuser=True)) and not ERR.is_terminal:
        ERR.print(remark)
    return code


def _psql_as_role(run: Callable[..., int], hint: str, *, is_interactive: bool) -> int:
    """Run psql without a superuser's rights, print the hint if it may have lacked them, and return its exit code.

    The exit code does not show a lack of rights: without ON_ERROR_STOP, a script with errors exits with 0.
    """
    if is_interactive:  # through a pipe, an error could appear after the next prompt
        code = run(superuser=False)
        may_lack_rights = bool(code)
    else:
        denial = _DenialSearch()
        code = run(superuser=False, on_stderr=denial.feed)
        may_lack_rights = denial.is_found
    if may_lack_rights:
        ERR.print(f"hint:  {hint}", markup=False, soft_wrap=True)
    return code


class _DenialSearch:
    """Searches psql's errors piece by piece, because a script may write more than fits into memory."""

    def __init__(self) -> None:
        self.is_found = False
        self._recent = b""

    def feed(self, data: bytes) -> None:
        self._recent = self._recent[-_OVERLAP:] + data
        if _DENIED.search(self._recent):
            self.is_found = True
