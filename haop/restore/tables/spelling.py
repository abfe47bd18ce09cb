"""Adjusts definitions that PostgreSQL has printed, so that it reads them as the same expressions. Pure."""

import re

_END_OF_LIST = "::character varying])::text[]"
# Strings, names, comments and function bodies are matched only to skip them. PostgreSQL never prints a quote as \'.
_TOKEN = re.compile(rf"""'[^']*'|"[^"]*"|--[^\n]*|(\$\w*\$).*?\1|{re.escape(_END_OF_LIST)}""", re.DOTALL)


def keep_varchar_lists(statements: str) -> str:
    """Return the statements with a further cast on each varchar list, so that PostgreSQL reads it back unchanged.

    `IN` on a varchar is printed with a cast of the array, which the parser would move to each element.

    The dump would then differ, and a partition's CHECK would not match its parent's.

    >>> print(keep_varchar_lists("(ARRAY['a'::character varying])::text[]"))
    (ARRAY['a'::character varying])::character varying[]::text[]
    """
    return _TOKEN.sub(_respell, statements)


def _respell(token: re.Match[str]) -> str:
    if token[0] == _END_OF_LIST:
        return "::character varying])::character varying[]::text[]"
    return token[0]
