"""Line breaks for a terminal: between words, and never within a command, so that it can be copied."""

import re
import unicodedata
from collections.abc import Iterator
from typing import NamedTuple

# Messages do not mark their commands. One begins with a program or an SQL verb, and ends where the sentence goes on.
_PROGRAM = re.compile(
    r"haop|docker|podman|sudo|ssh|ssh-\w+|systemctl|journalctl|loginctl|crontab|apt-get|pipx?|uv|git|psql|pg_[a-z]+"
    r"|cd|chmod|chown|cp|df|du|kill|ln|ls|mkdir|mv|rm|rmdir"
    r"|iptables|modprobe|nft|ps|ss|sysctl|timedatectl|[A-Z_]+=\S*|(?:host|hostaddr)=\S+"
)
_SQL_VERB = re.compile(
    "ALTER|ANALYZE|CALL|CHECKPOINT|COMMIT|CREATE|DELETE|DROP|GRANT|INSERT|REASSIGN|REFRESH|REINDEX|RESET|REVOKE"
    "|ROLLBACK|SELECT|SET|SHOW|TRUNCATE|UPDATE|VACUUM"
)
_PROSE = re.compile(
    "a|after|again|also|an|and|are|as|at|because|before|but|by|can|cannot|could|did|does|else|for|from|had|has|have"
    "|here|if|in|instead|into|is|it|its|may|must|needs|no|not|of|on|only|or|so|than|that|the|their|them|then|there"
    "|these|this|to|until|was|were|what|when|where|which|while|will|with|without|would|you|your|·"
)
_UNIT = re.compile(r"(?:m?s|min|h|d|[kMGT]?i?B|%)\W*")
_WORD = re.compile(r"[^ ]+")
_QUOTED = re.compile(r"""(?<!\w)(?:"[^"]*"|'[^']*'|`[^`]*`)|(?<=\w)\([^()]*\)""")
_LABEL = re.compile(r" *(?:(?:[-+*✓✗]|\d+\.|(?i:error|hint|info|plan|warning):) +)")
_COLUMN_GAP = re.compile(r"(?<=\S) {2,}(?=\S)")
_INVISIBLE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\r")


class Piece(NamedTuple):
    """The part of a line that goes on one row of the screen."""

    indent: int
    start: int
    end: int


def wrap(text: str, width: int, *, hang: int = 2) -> str:
    """Break the lines that are wider than `width`; see `split_into_rows`. Colour codes take no room.

    >>> print(wrap("hint:  to see why it has failed: haop logs --node db1; then repeat it", 40))
    hint:  to see why it has failed:
           haop logs --node db1; then repeat
           it
    """
    return "\n".join(line if _is_short(line, width) else _wrap_line(line, width, hang) for line in text.split("\n"))


def split_into_rows(line: str, width: int, *, hang: int = 2) -> list[Piece]:
    """Split one line into the rows of a screen of this width.

    A word or a command that is wider than the screen has a row of its own, and stays whole.

    Further rows begin below the text that follows a label or a column; without one, `hang` columns further in.
    """
    if display_width(line) <= width or not (spans := [*unbreakable_spans(line)]):
        return [Piece(0, 0, len(line))]
    margin = _margin(line, width, hang)
    rows: list[Piece] = []
    for start, end in spans:
        if rows and rows[-1].indent + display_width(line[rows[-1].start : end]) <= width:
            rows[-1] = rows[-1]._replace(end=end)
            continue
        indent, room = margin if rows else start, width - display_width(line[start:end])
        if indent > room:
            indent = min(indent, 2, room if room >= 0 else 2)
        rows.append(Piece(indent, start, end))
    return rows


def unbreakable_spans(line: str) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each word, command, connection string, `key = value`, and number with its unit.

    >>> line = "wait 5 s, or run haop psql -c 'TABLE a, b' there"
    >>> [line[start:end] for start, end in unbreakable_spans(line)]
    ['wait', '5 s,', 'or', 'run', "haop psql -c 'TABLE a, b'", 'there']
    """
    start = end = kept_until = 0
    previous, is_command, is_sql = "", False, False
    for match in _WORD.finditer(line):
        word, is_next = match[0], match.start() == end + 1
        if match.start() >= kept_until:
            is_command = is_command and is_next and _continues(previous, word, is_sql=is_sql)
            if not is_command:
                is_unit = previous[-1:].isdigit() and _UNIT.fullmatch(word)
                if not (is_next and (is_unit or "=" in {previous, word})):
                    yield from [(start, end)] if previous else []
                    start = match.start()
                name = word.lstrip("(`'\"")
                is_sql = bool(_SQL_VERB.fullmatch(name))
                is_command = is_sql or bool(_PROGRAM.fullmatch(name))
        if is_command or word.startswith("`"):
            kept_until = _end_of_quotes(line, max(match.start(), kept_until), match.end())
        previous, end = word, match.end()
    yield from [(start, end)] if previous else []


def display_width(text: str) -> int:
    """Return the width of a text on the screen.

    >>> display_width("niño"), display_width("注文")
    (4, 4)
    """
    if text.isascii():
        return len(text)
    return sum(0 if unicodedata.combining(each) else 1 + (unicodedata.east_asian_width(each) in "WF") for each in text)


def _continues(previous: str, word: str, *, is_sql: bool) -> bool:
    """Return whether a word belongs to the same command as the word before it."""
    is_prose = previous not in {"=", "-d"} and bool(_PROSE.fullmatch(word.rstrip(".,;:)")))
    if is_sql:
        if previous.endswith(";"):
            return bool(_SQL_VERB.fullmatch(word))
        return not (is_prose or _ends_sentence(previous) or (_PROGRAM.fullmatch(word) and previous.endswith(",")))
    return not (is_prose or _ends_sentence(previous) or previous.endswith((",", ";", ")", "`")) or word[0] == "(")


def _ends_sentence(word: str) -> bool:
    """Return whether the word ends a sentence. Dots alone, or after a slash, are a folder or a placeholder.

    >>> wrap("copy it: cp -a /from/. /to", 12).splitlines()
    ['copy it:', '  cp -a /from/. /to']
    """
    return word.endswith((".", ":", "?")) and bool(word.strip(".")) and not word.endswith("/.")


def _end_of_quotes(line: str, start: int, end: int) -> int:
    """Return the position after the last quotation or argument list that opens between `start` and `end`."""
    closed = position = start
    while position < end:
        if line[position] in "\"'`(" and (quoted := _QUOTED.match(line, position)):
            closed = position = quoted.end()
        else:
            position += 1
    return closed


def _margin(line: str, width: int, hang: int) -> int:
    gaps = [gap.end() for gap in _COLUMN_GAP.finditer(line, 0, width // 2 + 1)]
    if gaps:
        return gaps[-1]
    if label := _LABEL.match(line):
        return label.end()
    return len(line) - len(line.lstrip(" ")) + hang


def _is_short(line: str, width: int) -> bool:
    return len(line) <= width and line.isascii()


def _wrap_line(line: str, width: int, hang: int) -> str:
    hidden = {index for code in _INVISIBLE.finditer(line) for index in range(*code.span())}
    visible = [index for index in range(len(line)) if index not in hidden]
    plain = _INVISIBLE.sub("", line)
    if display_width(plain) <= width:
        return line
    rows, done = [], 0
    for indent, start, end in split_into_rows(plain, width, hang=hang):
        codes = "".join(_INVISIBLE.findall(line, done, visible[start]))  # those among the spaces that are dropped
        done = visible[end - 1] + 1
        rows.append(codes + " " * indent + line[visible[start] : done])
    return "\n".join(rows) + "".join(_INVISIBLE.findall(line, done))
