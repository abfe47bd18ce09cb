"""Over several hosts: the losses in etcd, for every operator and the notifier. `haop.agent.wal_saver` adds some, too.

Nothing is deleted there. A loss is closed by a key of its own, so that every project's copy of it can be closed, too.
Each function raises `ConnectionFailed` if etcd does not answer.
"""

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, TypeAlias

from haop.etcd import client
from haop.model.server import Fork
from haop.project import Project

Identity: TypeAlias = tuple[str, int, int, int | None]  # node, timeline, begin, end


@dataclass(frozen=True, slots=True)
class SharedLosses:
    """The record at one moment."""

    found: tuple[Mapping[str, Any], ...]  # the fields of each `Loss`, also of the closed ones
    closed: frozenset[Identity]
    covered: frozenset[tuple[int, int]]  # the timeline and position of forks whose loss a promotion has reported

    def is_open(self, loss: Identity) -> bool:
        """The report of a promotion has no end. It stands for the WAL that any node later discards at its fork."""
        _, timeline, begin, end = loss
        return loss not in self.closed and (end is None or (timeline, begin) not in self.covered)


def read(project: Project, silent: Collection[str] = ()) -> SharedLosses:
    """Ask the members of etcd, except those at the addresses `silent`."""
    members = [member for member in client.members(project.spec) if member.host not in silent]
    keys = (_key(project, kind) for kind in ("open", "closed", "covered"))
    found, closed, covered = ([*map(json.loads, each)] for each in client.read_journal(members, project.tls, *keys))
    return SharedLosses(tuple(found), frozenset(map(tuple, closed)), frozenset(map(tuple, covered)))


def add(project: Project, loss: Identity, fields: Mapping[str, Any]) -> None:
    _put(project, "open", loss, fields)


def close(project: Project, loss: Identity) -> None:
    _put(project, "closed", loss, loss)


def cover(project: Project, fork: Fork) -> None:
    """Record that a promotion has reported the loss at this fork."""
    where = fork.timeline, fork.at.position
    _put(project, "covered", where, where)


def _put(project: Project, kind: str, name: tuple[object, ...], value: object) -> None:
    key = _key(project, kind) + "-".join(map(str, name))
    client.put(client.members(project.spec), project.tls, key, json.dumps(value))


def _key(project: Project, kind: str) -> str:
    return f"/haop/{project.spec.name}/losses/{kind}/"
