"""Parses PostgreSQL's log in the format of the rendered `log_line_prefix`."""

import heapq
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from haop.errors import SettingsRejected
from haop.model.service import LogLine

_TRANSLATED_LEVELS = {
    "DEBUG": "გამართვა 디버그 ОТЛАДКА НАЛАГОДЖЕННЯ 调试 除錯",
    "INFO": "ინფორმაცია 정보 ИНФОРМАЦИЯ ІНФОРМАЦІЯ 信息 資訊",
    "NOTICE": "HINWEIS NOTIFICA 알림 ЗАМЕЧАНИЕ NOTIS ПОВІДОМЛЕННЯ 注意",
    "WARNING": "WARNUNG ATTENTION ATTENZIONE გაფრთხილება 경고 ПРЕДУПРЕЖДЕНИЕ VARNING ПОПЕРЕДЖЕННЯ 警告",
    "ERROR": "FEHLER ERREUR ERRORE შეცდომა 오류 ОШИБКА FEL ПОМИЛКА 错误 錯誤",
    "LOG": "ჟურნალი 로그 СООБЩЕНИЕ LOGG ЗАПИСУВАННЯ 日志 日誌",
    "FATAL": "FATALE ფატალური 치명적오류 ВАЖНО FATALT ФАТАЛЬНО 致命错误 致命錯誤",
    "PANIC": "PANIK PANICO პანიკა 손상 ПАНИКА ПАНІКА 灾难性错误 嚴重錯誤",
    "DETAIL": "DETALLE DÉTAIL DETTAGLI 詳細 დეტალები 상세정보 ПОДРОБНОСТИ DETALJ ВІДОМОСТІ 详情 詳情",
    "HINT": "TIPP ASTUCE SUGGERIMENTO ヒント მინიშნება 힌트 ПОДСКАЗКА TIPS УКАЗІВКА 提示",
    "CONTEXT": "ZUSAMMENHANG CONTEXTO CONTEXTE CONTESTO 文脈 კონტექსტი 내용 КОНТЕКСТ KONTEXT 上下文",
    "STATEMENT": "ANWEISUNG SENTENCIA INSTRUCTION ISTRUZIONE 文 ოპერატორი ОПЕРАТОР SATS ІНСТРУКЦІЯ 语句 陳述式",
    "QUERY": "ANFRAGE CONSULTA REQUÊTE 問い合わせ მოთხოვნა 쿼리 ЗАПРОС FRÅGA ЗАПИТ 查询 查詢",
}  # fmt: skip
# Maps each translated level to the English one.
ENGLISH: Mapping[str, str] = {
    word: english for english, words in _TRANSLATED_LEVELS.items() for word in (english, *words.split())
} | {f"DEBUG{number}": "DEBUG" for number in range(1, 6)}

# The levels of "haop logs --level", from the least to the most urgent (PostgreSQL's manual, table "Message Severity").
LEVELS = ("debug", "info", "notice", "warning", "error", "log", "fatal", "panic")

_LEVEL = "|".join(sorted(ENGLISH, key=len, reverse=True))
# A server in single-user mode, which pg_rewind starts after a crash, prints its prompt before the next entry.
_LINE = re.compile(
    r"(?:backend> )*(?P<at>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}) UTC \[\d+\] (?:(?P<code>[0-9A-Z]{5}) )?"
    # The second form is that of older haop versions: user@database and the application. PgBouncer writes no colon.
    rf"(?:\t(?P<client>[^\t]*)\t|(?P<former>\S+@\S+ .*?))?(?P<level>{_LEVEL})(?: ?:)? +(?P<text>.*)"
)
_BEGIN = re.compile(rb"(?:backend> )*(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}) UTC \[\d+\] ")
_MESSAGE = re.compile(rf"(?P<level>{_LEVEL}) ?: +(?P<text>.*)")
_AFTER_PREFIX = re.compile(rf"(?:{_LEVEL}) ?:  .*")
_IMPORTANT = {"LOG", "WARNING", "ERROR", "FATAL", "PANIC"}
_CONTINUATIONS = {"DETAIL", "HINT", "CONTEXT", "STATEMENT", "QUERY"}
_NO_ERROR = "00000"
_EPOCH = datetime.fromtimestamp(0, UTC)
# Each process of a server writes its own entries, so entries of the same moment may be out of order.
_REORDER_WINDOW = 64


def parse(lines: Iterable[str], node: str, after: LogLine | None = None) -> Iterator[LogLine]:
    r"""Parse a node's log into entries; continuation lines are joined to the message with newlines.

    Lines before the first entry belong to the entry `after`. Without one (output of a program that writes no prefix)
    they become an entry with the time of the next one, or of the epoch if there is no next one.

    >>> text = ["2026-11-24 08:00:00.123 UTC [7] LOG:  ready", "2026-11-24 08:00:01.000 UTC [7] DETAIL:  really"]
    >>> [(line.level, line.message) for line in parse(text, "db1")]
    [('log', 'ready\nDETAIL: really')]
    >>> [line.message for line in parse([f"backend> backend> {text[0]}"], "db1")]
    ['ready']
    >>> full = "2026-11-24 08:00:00.123 UTC [7] 53300 \tLOG:  x\tFATAL:  lo siento, ya tenemos demasiados clientes"
    >>> [(line.level, line.code, line.client) for line in parse([full], "db1")]
    [('fatal', '53300', 'LOG:  x')]
    """
    entry: LogLine | None = None
    more: list[str] = []  # joined only once: there may be a million lines
    for raw in lines:
        line = raw.rstrip("\n")
        match = _LINE.fullmatch(line)
        level = ENGLISH[match["level"]] if match else None
        if match and level and level not in _CONTINUATIONS:
            at = datetime.fromisoformat(f"{match['at']}+00:00")
            if entry:
                yield _joined(replace(entry, at=at) if entry.at == _EPOCH else entry, more)
            code = None if match["code"] == _NO_ERROR else match["code"]
            client, text = match["client"] or match["former"], match["text"]
            by_script = not client and not match["code"] and text.startswith("haop: ")
            entry = LogLine(at, node, level.lower(), text, code, client, by_script)
            more = []
        elif line:
            more.append(f"{level}: {match['text']}" if match else line)
            entry = entry or (replace(after, message="") if after else LogLine(_EPOCH, node, "log", ""))
    if entry:
        yield _joined(entry, more)


def with_own_prefix(line: str) -> str:
    """Rewrite a line with Docker's time and any `log_line_prefix`, so that `parse` reads it.

    >>> with_own_prefix("2026-11-24T08:00:00.123456789Z 09:00 CET shop@shop ERROR:  no LOG:  here")
    '2026-11-24 08:00:00.123 UTC [0] ERROR:  no LOG:  here'
    """
    stamp = line.partition(" ")[0]
    text = line.replace(f"{stamp} ", "").rstrip("\r")  # Docker repeats its time within a long line
    if not text or text.startswith("\t"):
        return text
    try:
        at = datetime.fromisoformat(stamp)
    except ValueError:  # Docker's own error about a damaged log
        return line
    found = _AFTER_PREFIX.search(text)
    return f"{at:%Y-%m-%d %H:%M:%S}.{at.microsecond // 1000:03} UTC [0] {found[0] if found else f'LOG:  {text}'}"


def _joined(entry: LogLine, more: list[str]) -> LogLine:
    return replace(entry, message="\n".join([entry.message, *more]).lstrip("\n")) if more else entry


def newest_first(lines: Iterable[str], node: str) -> Iterator[LogLine]:
    """Parse log lines that come in reverse order, and yield the newest entry first."""
    waiting: list[str] = []
    for line in lines:
        waiting.append(line)
        match = _LINE.fullmatch(line)
        if match and ENGLISH[match["level"]] not in _CONTINUATIONS:
            yield from parse(reversed(waiting), node)
            waiting.clear()
    yield from parse(reversed(waiting), node)


def sort_by_time(entries: Iterable[LogLine]) -> Iterator[LogLine]:
    """Sort entries that are almost ordered by time; holds only a few of them in memory."""
    waiting: list[tuple[datetime, int, LogLine]] = []
    for number, entry in enumerate(entries):
        heapq.heappush(waiting, (entry.at, number, entry))
        if len(waiting) > _REORDER_WINDOW:
            yield heapq.heappop(waiting)[2]
    while waiting:
        yield heapq.heappop(waiting)[2]


def merge_by_time(logs: Iterable[Iterable[LogLine]], since: datetime | None) -> Iterator[LogLine]:
    """Merge the entries of several nodes by time, from `since` on; holds only a few of them in memory."""
    entries = heapq.merge(*map(sort_by_time, logs), key=lambda entry: entry.at)
    return (entry for entry in entries if since is None or entry.at >= since)


def older_than(since: datetime) -> Callable[[bytes], bool | None]:
    """Return a predicate for whether a line's entry is older than `since`; it gives None if no entry starts there."""
    floor = since.astimezone(UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3].encode()
    return lambda line: match[1] < floor if (match := _BEGIN.match(line)) else None


def rejected_settings(output: str, file: str) -> SettingsRejected:
    """Return the error for what `postgres -C` has printed about a temporary copy of the settings.

    It prints no SQLSTATE.
    """
    reason = startup_errors(output).replace(file, "stack/postgresql.conf")
    unknown = re.search(r'unrecognized configuration parameter "(\w+)"', reason)
    return SettingsRejected(reason, unknown_parameter=unknown[1] if unknown else None)


def startup_errors(output: str) -> str:
    """Return the errors of a server that did not start, joined by " / ", without timestamps and routine messages.

    >>> startup_errors("08:00 [7] LOG:  skipping missing configuration file / 08:00 [7] FATAL:  too small")
    'too small'
    >>> startup_errors("no such program")
    'no such program'
    """
    matches = (_MESSAGE.search(part) for part in output.split(" / "))
    texts = [match["text"] for match in matches if match and ENGLISH[match["level"]] in _IMPORTANT]
    return " / ".join(text for text in texts if not text.startswith("skipping missing")) or output
