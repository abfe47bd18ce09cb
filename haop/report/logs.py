"""What a report takes from a log. Pure.

Every entry keeps its time, level and SQLSTATE. Its text stays if it is about the server, and not about a query.
"""

import re
from collections.abc import Iterable, Iterator

from psycopg import errors

from haop.model.service import LogLine
from haop.report.redaction import HIDDEN, Redactor

# The SQLSTATEs of connections, logins, read-only servers, conflicts, resources, locks, shutdowns, files and corruption.
_SERVER_CODES = ("08", "25006", "28", "3D", "40", "53", "55", "57", "58", "F0", "XX001", "XX002")
# What a session logs about the server, without a SQLSTATE.
_SESSION = re.compile(
    r"(connection (received|authenticated|authorized)|disconnection|temporary file): |duration: [\d.]+ ms"
    r"|process \d+ (still waiting|acquired)|standby \S+ is now|terminating walsender|recovery (still|finished) waiting"
)
# A background worker has no client, and may run queries.
_QUERY = re.compile(r"(statement|execute|duration|AUDIT|cron job|plan|parse tree)\b")
# Code in the database can write any message, with any SQLSTATE.
_RAISED = re.compile(r"CONTEXT: .*(PL/|function|code block|parallel worker)")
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
    """An entry of a node's log, or of another service's, as lines of text."""
    if of_node and line.at.timestamp():
        first, *more = line.message.split("\n")
        kept = [*_of_node(line, first, more, redactor)]
    else:  # an entry without a time is what precedes the first prefix of a log
        kept = _of_service(line.message if line.at.timestamp() else f"\n{line.message}", redactor) or [HIDDEN]
    code = f" {line.code}{_condition(line.code)}" if line.code else ""
    client = f" ({redactor.text(line.client)})" if line.client else ""
    return f"{line.at.isoformat(timespec='milliseconds')} {line.level.upper()}{code}{client}: " + "\n    ".join(kept)


def guard_file(lines: Iterable[str], redactor: Redactor) -> Iterator[str]:
    """The log file of a guard that is a process. Its first line may be from the middle of an entry."""
    for message in _BEFORE_TIME.split("\n" + "\n".join(lines)):
        yield from _of_service(message, redactor)


def _of_service(message: str, redactor: Redactor) -> list[str]:
    return [text for text in redactor.text(message).split("\n") if text not in {"", HIDDEN}]


def _of_node(line: LogLine, first: str, more: list[str], redactor: Redactor) -> Iterator[str]:
    if _RAISED.search("\n".join(more).replace("\n\t", " ")) or first.startswith("\t"):
        yield HIDDEN
        return
    if session := _SESSION.match(first):
        yield f"{session[0]} {HIDDEN}" if first.startswith("duration") else redactor.text(first)
    elif line.code.startswith(_SERVER_CODES) if line.code else not (line.client or _QUERY.match(first)):
        yield redactor.text(_VALUE.sub(rf"\1 {HIDDEN}", _AMOUNT.sub(r"\1 \2", first)))
    else:
        yield HIDDEN
    for text in more[:30]:
        if _DETAIL.match(text):
            yield f"DETAIL: {redactor.text(text.removeprefix('DETAIL: '))}"
        elif _PROGRAM.match(text):
            yield redactor.text(text)
        elif label := _LABEL.match(text):
            yield f"{label[0]}{HIDDEN}"


def _condition(code: str) -> str:
    """The name of a SQLSTATE: it says what kind of error a hidden message was."""
    try:
        return f" {errors.lookup(code).__name__}"
    except KeyError:
        return ""
