"""What a report takes from a log. Pure.

Every entry keeps its time, level and SQLSTATE. Its text stays if it is about the server, and not about a query.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import islice

from psycopg import errors

from haop.guard.config import GuardService
from haop.model.config.hosts import WATCHER
from haop.model.config.sidecar import LINK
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
_TIME = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} ")


def entry(line: LogLine, redactor: Redactor, *, of_node: bool) -> str:
    """An entry of a node's log, or of another service's, as lines of text."""
    first, *more = line.message.split("\n")
    if of_node:
        kept = [*_of_node(line, first, more, redactor)]
    elif line.node in {GuardService.name, LINK} or line.node.startswith(WATCHER):
        lines = [first, *own_lines(more)] if line.is_decision else own_lines((first, *more))
        kept = [redactor.text(text) for text in islice(lines, 31)]
    else:
        kept = [redactor.text(text) for text in (first, *more[:30]) if not text.startswith("\t")]
    code = f" {line.code}{_condition(line.code)}" if line.code else ""
    client = f" ({redactor.text(line.client)})" if line.client else ""
    return f"{line.at.isoformat(timespec='milliseconds')} {line.level.upper()}{code}{client}: " + "\n    ".join(kept)


def own_lines(lines: Iterable[str]) -> Iterator[str]:
    """Of the output of a Python process of haop, the lines that begin an entry, and a traceback's frames and class.

    Any other line may continue a quoted message, such as the value of a row.
    """
    in_traceback = False
    for text in lines:
        if _TIME.match(text) or text.startswith(("Traceback", '  File "')):
            in_traceback = not _TIME.match(text)
            yield text
        elif in_traceback and not text.startswith(" "):
            in_traceback = False
            yield text.partition(":")[0]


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
