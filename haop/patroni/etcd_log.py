"""The log of etcd, which has a JSON document on each line."""

import json
from datetime import UTC, datetime

_LEVELS = {"debug": "DEBUG", "info": "INFO", "warn": "WARNING", "error": "ERROR", "fatal": "FATAL"}
_OMITTED = {"caller", "logger", "stacktrace"}  # places in etcd's source


def as_postgres(line: str) -> str:
    """An entry in the format of PostgreSQL's log; any other line as it is.

    >>> as_postgres('{"level":"warn","ts":"2026-11-24T09:00:00.123456+0100","caller":"a.go","msg":"slow","took":"2s"}')
    '2026-11-24 08:00:00.123 UTC [1] WARNING:  slow took=2s'
    >>> as_postgres("panic: no"), as_postgres("7")
    ('panic: no', '7')
    """
    try:
        entry = dict(json.loads(line))
        at = datetime.fromisoformat(entry.pop("ts")).astimezone(UTC)
        level, message = _LEVELS.get(entry.pop("level"), "PANIC"), entry.pop("msg")
    except (ValueError, TypeError, KeyError):
        return line
    text = " ".join([message, *(f"{key}={value}" for key, value in entry.items() if key not in _OMITTED)])
    return f"{at:%Y-%m-%d %H:%M:%S}.{at.microsecond // 1000:03} UTC [1] {level}:  {' '.join(text.split())}"
