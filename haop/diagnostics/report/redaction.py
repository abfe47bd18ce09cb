"""Makes free text safe to share. Messages quote other messages, so any of them may hold a secret or a row's value.

Known secrets are replaced first. Because haop cannot know all secrets, a word then stays only if a list has it: the
words of haop's own source, those of `words.txt`, the names of the cluster, and numbers.
"""

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import Any
from urllib.parse import quote, quote_plus

from haop.clients.postgres.log import ENGLISH
from haop.system.files import PACKAGE, shipped

HIDDEN = "[hidden]"

_LONGEST = 8000  # enough for a traceback
_LONGEST_LINE = 2000
_LABELS = "|".join(word for word, label in ENGLISH.items() if label in {"DETAIL", "CONTEXT", "STATEMENT", "QUERY"})
# After these, the rest of a text is a query, a row or a command line.
_REST = re.compile(
    rf"(\b(?:{_LABELS}|(?:LINE|LÍNEA|ZEILE|LIGNE|RIGA|RAD|СТРОКА|РЯДОК) \d+) ?:"  # noqa: RUF001 - Cyrillic
    r"|\b(?:statement|query|was running|command was):|\)=(?=\()"
    r"|\bKey(?= \()|\brow contains"
    r"|(?=\bCOPY \S+ (?:FROM|TO|\())"
    r"|(?i:(?=\b(?:select\s.*\bfrom|insert\s+into|update\s+\S+\s+set|delete\s+from|values\s*\(|password\s+')))).*",
    re.DOTALL,
)
# How the programs that haop runs begin a message: with their name or a level, rclone with a time.
_PROGRAM = re.compile(
    r"(haop|pg_[a-z]+|initdb|postgres|psql|zstd|tar|rsync|ssh|(ba)?sh|\S+\.sh|exec \S+"
    r"|cat|chmod|chown|cp|dd|find|flock|ln|mkdir|mv|rm|setpriv|sync|touch): "
    r"|\[(NOTICE|WARNING|ALERT)\] |\d{4}/\d\d/\d\d \d\d:\d\d:\d\d [A-Z]+ ?: "
    r"|(FATAL|PANIC|Error response from daemon): "
)
_JOINT = re.compile(r" / |\\n")  # where haop has made one line of several
_FRAME = re.compile(r'Traceback \(most recent call last\):|  File "[^"]+", line \d+(, in \S+)?')
_CREDENTIALS = re.compile(
    r"""\w+://\S*[@?]\S*|[^\s:]+:\S+@\S+|(?i:\b\w*(?:password|pwd|secret|token|key)\s?=\s?(?:'[^']*'|"[^"]*"|\S+))"""
)
_QUOTED = re.compile(r"""(?<!\w)(?:"([^"]*)"?|'([^']*)'?|«([^»]*)»?|»([^«]*)«?)""")
_TOKEN = re.compile(r"""[^\s"'`()\[\]{}<>,;=]+""")
_NUMBER = re.compile(
    r"[a-z]?\d{1,12}[a-zA-Zµ]{0,3}"  # with a unit
    r"|(?:db|ipv|sha|md|utf|tlsv|x|etcd|python|aarch|arm|amd)\d{1,3}"
    r"|\d+T\d+Z?|0000[0-9A-F]{4}(?:[0-9A-F]{16})?|7\d{18}",  # a time, a file of the WAL, a system identifier
    re.IGNORECASE,
)
_POSITION = re.compile(r"\b[0-9A-F]{1,8}/[0-9A-F]{1,8}\b|\bsha256:[0-9a-f]{12,64}\b")
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_NAME = re.compile(r"[\w./:+-]{1,200}(@sha256:[0-9a-f]+)?")
_KEY = re.compile(r"[a-z_.]{1,50}|[A-Z]+(_[A-Z0-9]+)+")


class Redactor:
    """Filters texts with the secrets and the names of one project."""

    def __init__(self, secrets: Iterable[str], names: Iterable[str]) -> None:
        forms = sorted({form for secret in secrets if secret for form in _forms(secret)}, key=len, reverse=True)
        patterns = (re.escape(form) if len(form) > 5 else rf"(?<!\w){re.escape(form)}(?!\w)" for form in forms)
        self._secrets = re.compile("|".join(patterns) or "(?!)")
        self._names = {*names}
        self._words = _vocabulary() | {word.lower() for name in self._names for word in re.findall(r"[^\W_]+", name)}

    def text(self, text: str) -> str:
        """Return a message without what the lists do not allow, and without the further lines of what it quotes."""
        text = self._secrets.sub(HIDDEN, text)[:_LONGEST]
        text = _REST.sub(lambda rest: f"{rest[1]} {HIDDEN}".lstrip(), text)
        lines = (self._line(" / ".join(_kept(_JOINT.split(line)))) for line in _kept(text.splitlines()))
        return "\n".join(lines)

    def name(self, text: str) -> str:
        """Redact the name of a machine, user, folder or image, which no list of words has."""
        return self._secrets.sub(HIDDEN, text) if _NAME.fullmatch(text) and "://" not in text else self.text(text)

    def key(self, text: str) -> str:
        """Redact the name of a setting or a variable; it may be mistyped, which is worth seeing."""
        return self.name(text) if _KEY.fullmatch(text) else self.text(text)

    def document(self, value: Any) -> Any:
        """Return a JSON document with each of its texts filtered."""
        if isinstance(value, Mapping):
            return {
                self.key(str(key)): self.name(item) if key == "image" and item else self.document(item)
                for key, item in value.items()
            }
        if isinstance(value, list | tuple):
            return [self.document(item) for item in value]
        return value if value is None or isinstance(value, int | float) else self.text(str(value))

    def _line(self, line: str) -> str:
        line = _QUOTED.sub(self._quoted, _CREDENTIALS.sub(HIDDEN, line[:_LONGEST_LINE]))
        return _TOKEN.sub(lambda token: token[0] if self._is_allowed(token[0]) else HIDDEN, line)

    def _quoted(self, match: re.Match[str]) -> str:
        """Hide a quoted value, unless it is a name of the cluster, of a file or of a setting."""
        inner = match[match.lastindex or 0]
        is_name = re.fullmatch(r"[\w./:-]*[_./][\w./:-]*", inner) or inner in {"postgres", "sync", "async", "", HIDDEN}
        return match[0] if is_name or inner in self._names else f'"{HIDDEN}"'

    def _is_allowed(self, token: str) -> bool:
        """Return whether the lists allow all parts of a token; otherwise each part may belong to a secret."""
        return token.isprintable() and all(map(self._is_word, re.findall(r"[^\W_]+", _POSITION.sub("", token))))

    def _is_word(self, run: str) -> bool:
        if run.lower() in self._words or _NUMBER.fullmatch(run):
            return True
        parts = _WORD.findall(run)  # of a name such as ConnectionRefusedError
        return "".join(parts) == run and all(len(part) > 2 and part.lower() in self._words for part in parts)


def _kept(lines: Iterable[str]) -> Iterator[str]:
    return (line for line, _ in groupby(_first_lines(lines)))


def _first_lines(lines: Iterable[str]) -> Iterator[str]:
    """Yield the lines that begin a message, and a traceback's frames and class; `HIDDEN` for each other line.

    Any other line may continue a row's value, and the lists allow plain words and numbers.
    """
    in_traceback = in_quotes = False
    for number, line in enumerate(lines):
        if _FRAME.fullmatch(line) and not in_quotes:
            in_traceback = True
            yield line
        elif in_traceback and line.startswith(" "):
            continue  # a line of the source, whose quotes need not be closed
        elif in_traceback:
            in_traceback = False
            yield line.partition(":")[0]
        elif number == 0 or (_PROGRAM.match(line) and not in_quotes):
            yield line
        else:
            yield HIDDEN
        if sum(map(line.count, '"«»')) % 2:
            in_quotes = not in_quotes


def _forms(secret: str) -> Iterator[str]:
    """Yield a secret as programs write it: in a URL, in JSON, in SQL, in a password file, in base64."""
    data = secret.encode(errors="replace")
    yield from (secret, quote(data, safe=""), quote(data), quote_plus(data), json.dumps(secret)[1:-1])
    yield from (secret.replace("'", "''"), re.sub(r"([:\\])", r"\\\1", secret))
    yield from (encode(data).decode().rstrip("=") for encode in (base64.b64encode, base64.urlsafe_b64encode))


@cache
def _vocabulary() -> frozenset[str]:
    """Return the allowed words, read from the source so that a new message of haop needs no entry in a list."""
    scripts = (path for path in shipped("templates").rglob("*.sh*") if path.is_file())
    files = [Path(__file__).with_name("words.txt"), *PACKAGE.rglob("*.py"), *scripts]
    files += [PACKAGE / f"model/catalogue/{name}.toml" for name in ("status", "doctor")]
    return frozenset(word for path in files for word in re.findall("[a-z]+", path.read_text(encoding="utf-8").lower()))
