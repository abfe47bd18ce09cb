"""Marks the commands in a text, so that `textwrap` and rich break no line within them and they can be copied."""

import re
import textwrap
from collections.abc import Iterator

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
_UNIT = re.compile(r"(?:m?s|min|h|d|[kKMGT]?i?B|%)\W*")
_WORD = re.compile(r"[^ ]+")
_QUOTED = re.compile(r"""(?<!\w)(?:"[^"]*"|'[^']*'|`[^`]*`)|(?<=\w)\([^()]*\)""")
_LABEL = re.compile(r" *(?:(?:[-+*✓✗]|\d+\.|(?i:error|hint|info|plan|warning):) +)")
_COLUMN_GAP = re.compile(r"(?<=\S) {2,}(?=\S)")
_GLUE = "\0"  # No message has it, and no library breaks a line at it.


def wrap(text: str, width: int, *, hang: int = 2) -> str:
    """Break the lines that are wider than `width`. A word or a command that is wider stays whole.

    Further rows begin below the text that follows a label or a column; without one, `hang` columns further in.

    >>> print(wrap("hint:  to see why it has failed: haop logs --node db1; then repeat it", 40))
    hint:  to see why it has failed:
           haop logs --node db1; then repeat
           it
    """
    return "\n".join(row for line in text.split("\n") for row in _rows(line, width, hang))


def _rows(line: str, width: int, hang: int) -> list[str]:
    if len(line) <= width:
        return [line]
    glued = [*line]
    for start, end in unbreakable_spans(line):
        glued[start:end] = line[start:end].replace(" ", _GLUE)
    rows = textwrap.wrap(
        "".join(glued),
        width,
        subsequent_indent=" " * _margin(line, width, hang),
        break_long_words=False,
        break_on_hyphens=False,
        expand_tabs=False,
        replace_whitespace=False,
    )
    # A command that does not fit beside the margin begins further left.
    rows = [row if len(row) <= width or row[0] != " " else f"  {row.lstrip(' ')}" for row in rows]
    return [row.replace(_GLUE, " ") for row in rows] or [""]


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
