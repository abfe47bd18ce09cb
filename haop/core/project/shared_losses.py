"""The record of lost commits in etcd, for every operator and the notifier of a cluster over several hosts.

`haop.agent.wal_saver` adds losses, too.

Nothing is deleted there. A loss is closed by a key of its own, so that every project's copy of it can be closed, too.
Each function raises `ConnectionFailed` if etcd does not answer.
"""

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from haop.clients.etcd import client
from haop.core.project import Project
from haop.model.server import Fork

type Identity = tuple[str, int, int, int | None]  # node, timeline, begin, end


@dataclass(frozen=True, slots=True)
class SharedLosses:
    """A snapshot of the losses that etcd has recorded."""

    found: tuple[Mapping[str, Any], ...]  # the fields of each `Loss`, also of the closed ones
    discarded: tuple[Mapping[str, Any], ...]  # the same for commits that haop takes for unacknowledged
    closed: frozenset[Identity]
    covered: frozenset[tuple[int, int]]  # the timeline and position of forks whose loss a promotion has reported

    def is_open(self, loss: Identity) -> bool:
        """Return whether a loss is neither acknowledged nor covered by the report of a promotion.

        The report of a promotion has no end. It stands for the WAL that any node later discards at its fork.
        """
        _, timeline, begin, end = loss
        return loss not in self.closed and (end is None or (timeline, begin) not in self.covered)


def read(project: Project, silent: Collection[str] = ()) -> SharedLosses:
    """Read the recorded losses of commits from etcd, without asking the members at the addresses `silent`."""
    members = [member for member in client.members(project.spec) if member.host not in silent]
    keys = (_etcd_prefix(project, kind) for kind in ("open", "discarded", "closed", "covered"))
    journals = client.read_journal(members, project.tls, *keys)
    found, discarded, closed, covered = (tuple(map(json.loads, each)) for each in journals)
    return SharedLosses(found, discarded, frozenset(map(tuple, closed)), frozenset(map(tuple, covered)))


def add(project: Project, loss: Identity, fields: Mapping[str, Any]) -> None:
    """Record in etcd a loss of commits that awaits `haop acknowledge`; `fields` are the fields of its `Loss`."""
    _put(project, "open", loss, fields)


def mark_acknowledged(project: Project, loss: Identity) -> None:
    """Record in etcd that an operator has acknowledged a loss of commits."""
    _put(project, "closed", loss, loss)


def mark_fork_reported(project: Project, fork: Fork) -> None:
    """Record in etcd that a promotion has reported the commits lost at this timeline fork.

    WAL that a node later discards from there then counts as no further loss.
    """
    where = fork.timeline, fork.at.position
    _put(project, "covered", where, where)


def _put(project: Project, kind: str, name: tuple[object, ...], value: object) -> None:
    key = _etcd_prefix(project, kind) + "-".join(map(str, name))
    client.put(client.members(project.spec), project.tls, key, json.dumps(value))


def _etcd_prefix(project: Project, kind: str) -> str:
    return f"/haop/{project.spec.name}/losses/{kind}/"
