"""Runs psql on the terminal, and adds a hint if it lacked rights."""

import os
import re
import select
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from haop.cli.output.console import ERR
from haop.cli.psql_arguments import PsqlArguments
from haop.cluster import Cluster
from haop.connect import psql
from haop.connect.login import Login, rights_hint
from haop.errors import Refused

# psql shows no SQLSTATE, so this matches the messages of insufficient_privilege; only a hint depends on it.
_DENIED = re.compile(rb"(?:ERROR|FATAL): +(?:42501: )?(?:permission denied|must be |must have )|no password supplied")

_OVERLAP = 200  # a message may be split across two reads


def run(cluster: Cluster, login: Login, given: PsqlArguments) -> int:
    """Returns psql's exit code."""
    if not cluster.runtime.psql():
        _bring_file_into_container(given)
    start = partial(psql.psql, cluster, login.node, [*login.arguments, *given.for_psql()])
    if cluster.project.spec.compatibility.psql_superuser:
        psql.require_safe_public(cluster, login.node)
        return start(superuser=True)
    if login.is_superuser:
        return _psql_as_superuser(start)
    return _psql_as_role(
        start,
        f"haop psql connects as {login.role}; " + rights_hint(cluster, login.role, login.database),
    )


def _bring_file_into_container(given: PsqlArguments) -> None:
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


def _psql_as_superuser(run: Callable[..., int]) -> int:
    remark = "as superuser, write table names with their schema: public.orders, \\dt public.*"
    if ERR.is_terminal:
        ERR.print(remark, style="dim")
    if (code := run(superuser=True)) and not ERR.is_terminal:
        ERR.print(remark)
    return code


def _psql_as_role(run: Callable[..., int], hint: str) -> int:
    """The exit code does not show a lack of rights: without ON_ERROR_STOP, a script with errors exits with 0."""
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
