"""Extract the repair commands from haop's hints, as an operator would read them. Pure functions."""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

ACCEPT_LOSS = "--accept-loss"
# From the harmless to those that discard data. Not `acknowledge`: it repairs nothing.
_VERBS = ("guard resume", "up", "restart", "failover", "rejoin", "rebuild")
_OPTIONS = ("--to", ACCEPT_LOSS, "--prune", "--rolling", "--yes")
_COMMAND = re.compile(rf"\bhaop\s+({'|'.join(_VERBS)})\b([^;:,()`]*)")

Command = tuple[str, ...]


def commands(hint: str, nodes: Collection[str]) -> list[Command]:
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
        if verb != "guard resume" and "--yes" not in words:
            words.append("--yes")
        needs_node = verb in {"rejoin", "rebuild"} or "--to" in words
        if not needs_node or set(nodes) & set(words):
            found.append(tuple(words))
    return found


def from_findings(findings: Sequence[Mapping[str, Any]], nodes: Collection[str]) -> list[Command]:
    """The commands in the hints of `haop status --json`."""
    return [command for finding in findings for command in commands(finding["hint"] or "", nodes)]


def least_harmful(offered: Sequence[Command]) -> Command | None:
    """The command to try next; of two with the same verb, the one that was offered first."""
    verbs = [verb.split()[0] for verb in _VERBS]
    return min(offered, key=lambda command: (ACCEPT_LOSS in command, verbs.index(command[0])), default=None)
