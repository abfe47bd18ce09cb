"""Removes queries and their values from the log entries of a report. Pure.

Every entry keeps its time, level and SQLSTATE. Its text stays if it is about the server, and not about a query. The
patterns that tell these apart know only English, so a message that is not recognised as English ends before its first
quotation mark or colon: in every `lc_messages`, that is where a query or a value begins.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from psycopg import errors

from haop.diagnostics.report.redaction import HIDDEN, Redactor
from haop.model.service import LogLine

# The SQLSTATEs of connections, logins, read-only servers, conflicts, resources, locks, shutdowns, files and corruption.
_SERVER_CODES = ("08", "25006", "28", "3D", "40", "53", "55", "57", "58", "F0", "XX001", "XX002")
# A message is English if haop or Patroni wrote it, or if it has a plainly English word before any colon or value.
_ENGLISH = re.compile(
    r"(haop|patroni|autovacuum|SSL error): |SQL statement |[\w '-]+n't |"
    r'[\w ,.()/-]*?("[\w./:-]*"[\w ,.()/-]*?)?(?<![^ ])'
    r"(not|cannot|is|are|the|of|at|for|from|with|while|too|invalid|complete|line|[a-z]{3,}ed"
    r"|has|can|must|may|only|already|because|contains|requires|exists|found|missing|mismatch|library|history|failure"
    r"|stopping|starting|listening|writing|removing|skipping|terminating|canceling|invalidating)(?![^ :,])",
    re.ASCII,
)
_BEFORE_VALUES = re.compile(r"[\w ,.;()/-]*")
# What a session logs about the server, without a SQLSTATE.
_SESSION = re.compile(
    r"(connection (received|authenticated|authorized)|disconnection|temporary file): |duration: [\d.]+ ms"
    r"|process \d+ (still waiting|acquired)|standby \S+ is now|terminating walsender|recovery (still|finished) waiting"
)
_OF_SERVER = re.compile(
    r"(the )?database system |starting PostgreSQL|listening on |checkpoints? (starting|complete|are)|redo (starts|done)"
    r"|received (SIGHUP|\w+ shutdown)|shutting down|terminating (connection|walsender|any other)|out of memory"
    r"|[\w ]+ \(PID \d+\) (was terminated|exited)|password authentication failed|no pg_hba.conf entry|sorry, too many"
    r"|requested WAL segment|could not (extend|fsync|write to) file|invalid page in block|deadlock detected"
)
# A background worker has no client, and may run queries.
_QUERY = re.compile(r"(statement|execute|duration|AUDIT|cron job|plan|parse tree)\b")
# Code in the database can write any message, with any SQLSTATE.
_RAISED = re.compile(r"PL/|function|code block|parallel worker")
_DETAIL = re.compile(
    r"DETAIL: (Process \d+ waits for|Process(es)? holding the lock|End of WAL reached|Latest checkpoint|Last completed"
    r"|Connection matched|This server's history|The (primary's identifier|slot's restart_lsn|postmaster has commanded)"
    r"|User (query might|was holding|transaction caused)|Consistent recovery|\w+ = \d+ is a lower setting)"
)
_LABEL = re.compile(r"(DETAIL|HINT|CONTEXT|STATEMENT|QUERY): ")
# A node's log also gets whatever `archive_command` and `COPY ... PROGRAM` print.
_PROGRAM = re.compile(r"(pg_(rewind|basebackup|ctl|controldata|waldump)|initdb|postgres|haop): ")
# Of a parameter's value, only a number or a switch stays; and not that of an application, whose name has a dot.
_AMOUNT = re.compile(r'(parameter "\w+"(?: changed to|:)) "(-?[\d.]{1,12} ?[a-zA-Z]{0,3}|on|off)"$')
_VALUE = re.compile(r'(parameter "[^"]*"(?: changed to|:)) ".*')
_BEFORE_TIME = re.compile(r"\n(?=\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} )")


def entry(line: LogLine, redactor: Redactor, *, of_node: bool) -> str:
    """Return a redacted entry of a node's log, or of another service's, as lines of text."""
    if of_node and line.at.timestamp():
        first, *more = line.message.split("\n")
        kept = [*_of_node(line, first, more, redactor)]
    else:  # an entry without a time is what precedes the first prefix of a log
        kept = _of_service(line.message if line.at.timestamp() else f"\n{line.message}", redactor) or [HIDDEN]
    code = f" {line.code}{_condition(line.code)}" if line.code else ""
    client = f" ({redactor.text(line.client)})" if line.client else ""
    return f"{line.at.isoformat(timespec='milliseconds')} {line.level.upper()}{code}{client}: " + "\n    ".join(kept)


def without_unknown_text(line: LogLine) -> LogLine:
    """Hide the text of an entry in a protected container's log, unless it is a known message about the server.

    That log has no SQLSTATE and no client, and also gets what the user's entrypoint and init scripts print.
    """
    return line if _OF_SERVER.match(line.message) else replace(line, message=HIDDEN)


def guard_file(lines: Iterable[str], redactor: Redactor) -> Iterator[str]:
    """Yield the redacted lines of the log file of a guard process. The first line may be from within an entry."""
    for message in _BEFORE_TIME.split("\n" + "\n".join(lines)):
        yield from _of_service(message, redactor)


def _of_service(message: str, redactor: Redactor) -> list[str]:
    return [text for text in redactor.text(message).split("\n") if text not in {"", HIDDEN}]


def _of_node(line: LogLine, first: str, more: list[str], redactor: Redactor) -> Iterator[str]:
    """Yield the redacted message of a node's entry, and what is safe of the lines that follow the message."""
    if _may_come_from_user_code(more) or first.startswith("\t"):
        yield HIDDEN
        return
    yield _redacted_message(line, first, redactor)
    for text in more[:30]:
        if _DETAIL.match(text):
            yield f"DETAIL: {redactor.text(text.removeprefix('DETAIL: '))}"
        elif _PROGRAM.match(text):
            yield redactor.text(text)
        elif label := _LABEL.match(text):
            yield f"{label[0]}{HIDDEN}"


def _may_come_from_user_code(more: list[str]) -> bool:
    """Return whether an entry's CONTEXT names code in the database, or is in a language in which it might."""
    contexts = re.findall("CONTEXT: (.*)", "\n".join(more).replace("\n\t", " "))
    return any(_RAISED.search(context) or not _ENGLISH.match(context) for context in contexts)


def _redacted_message(line: LogLine, message: str, redactor: Redactor) -> str:
    if session := _SESSION.match(message):
        return f"{session[0]} {HIDDEN}" if message.startswith("duration") else redactor.text(message)
    is_about_server = line.code.startswith(_SERVER_CODES) if line.code else not (line.client or _QUERY.match(message))
    if not is_about_server:
        return HIDDEN
    if not _ENGLISH.match(message) and (rest := _BEFORE_VALUES.sub("", message, count=1)):
        return redactor.text(f"{message.removesuffix(rest)} {HIDDEN}".replace("  ", " ").lstrip())
    return redactor.text(_VALUE.sub(rf"\1 {HIDDEN}", _AMOUNT.sub(r"\1 \2", message)))


def _condition(code: str) -> str:
    """Return the name of a SQLSTATE, which says what kind of error a hidden message was."""
    try:
        return f" {errors.lookup(code).__name__}"
    except KeyError:
        return ""
