"""Guesses from a file's name what it is, where no snapshot records that. Pure.

A volume may have a program's files beside uploads, and a Compose folder may have anything.
"""

import re
from fnmatch import fnmatchcase

_CODE = re.compile(
    r"(^|/)(\.git|node_modules|vendor|site-packages|__pycache__|migrations?|migrate|plugins|themes|templates|appinfo)/"
    r"|(^|/)Dockerfile$"
    r"|\.(py[co]?|php|phtml|e?rb|[cm]?js|jsx|tsx?|vue|java|class|[jw]ar|go|rs|cs|exs?|p[lm]|lua|sh|sql|so|dll|lock)$"
)
_OF_COMPOSE = re.compile(r"\.env[^/]*|[^/]*\.(env|ya?ml)")


def is_code(path: str) -> bool:
    """Return whether a path within a mount looks like a part of a program.

    >>> [is_code(each) for each in ("shop/migrations/0002.json", "index.php", "2026/logo.png")]
    [True, True, False]
    """
    return bool(_CODE.search(path))


def is_read_by_compose(path: str) -> bool:
    """Return whether a path within the Compose folder looks like a Compose file or a file of variables.

    >>> [is_read_by_compose(each) for each in ("compose.yaml", ".env.production", "app.env", "config/app.yml")]
    [True, True, True, False]
    """
    return bool(_OF_COMPOSE.fullmatch(path))


def may_be_recovery_file(name: str) -> bool:
    """Return whether a file may be the recovery file, which an operator puts into an otherwise empty folder.

    >>> [may_be_recovery_file(each) for each in ("shop-recovery.env", "shop-recovery (1).env", ".env")]
    [True, True, False]
    """
    return fnmatchcase(name, "*recovery*.env")
