"""Extract the repair commands from haop's hints, as an operator would read them. Pure functions."""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

_VERBS = ("up", "failover", "rejoin", "rebuild", "restart", "guard resume", "acknowledge")
_OPTIONS = ("--to", "--accept-loss", "--prune", "--rolling", "--yes")
_COMMAND = re.compile(rf"\bhaop ({'|'.join(_VERBS)})\b([^;:,()`]*)")
_WEIGHT = {"error": 0, "warning": 1, "info": 2}


def commands(hint: str, nodes: Collection[str]) -> list[tuple[str, ...]]:
    """The commands in a hint that change the cluster, in order; each ends at the first word of prose.

    >>> commands("haop up brings it back; if its disk is gone: haop failover --to db2", {"db1", "db2"})
    [('up', '--yes'), ('failover', '--to', 'db2', '--yes')]
    >>> commands("read its log: haop logs --node db1", {"db1"})
    []
    """
    found = []
    for verb, rest in _COMMAND.findall(hint):
        words = verb.split()
        for word in rest.split():
            bare = word.rstrip(".")
            if bare not in _OPTIONS and bare not in nodes:
                break
            words.append(bare)
        if verb not in {"guard resume", "acknowledge"} and "--yes" not in words:
            words.append("--yes")
        if verb not in {"rejoin", "rebuild"} or set(nodes) & set(words):
            found.append(tuple(words))
    return found


def from_findings(findings: Sequence[Mapping[str, Any]], nodes: Collection[str]) -> list[tuple[str, ...]]:
    """The commands in the hints of `haop status --json`, those of errors first."""
    ordered = sorted(findings, key=lambda finding: _WEIGHT[finding["severity"]])
    return list(dict.fromkeys(c for finding in ordered for c in commands(finding.get("hint") or "", nodes)))
