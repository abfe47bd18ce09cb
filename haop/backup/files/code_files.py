"""Tells a program's files from uploads by their names: a volume may have both. Pure."""

import re

_CODE = re.compile(
    r"(^|/)(\.git|node_modules|vendor|site-packages|__pycache__|migrations?|migrate|plugins|themes|templates|appinfo)/"
    r"|(^|/)Dockerfile$"
    r"|\.(py[co]?|php|phtml|e?rb|[cm]?js|jsx|tsx?|vue|java|class|[jw]ar|go|rs|cs|exs?|p[lm]|lua|sh|sql|so|dll|lock)$"
)


def is_code(path: str) -> bool:
    """Return whether a path within a mount looks like a part of a program.

    >>> [is_code(each) for each in ("shop/migrations/0002.json", "index.php", "2026/logo.png")]
    [True, True, False]
    """
    return bool(_CODE.search(path))
