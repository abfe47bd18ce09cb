"""One conversion of a clone of the primary into a cluster of the new version: the rehearsal, or the final one."""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass

from haop.clients.postgres.connection import query
from haop.core.cluster import Cluster
from haop.core.runtimes.jobs import RunningJob, values
from haop.model import settings as session
from haop.system.tolerance import tolerated
from haop.upgrade import jobs
from haop.upgrade.databases import Offer, Source
from haop.upgrade.records import Programs
from haop.upgrade.stored_results import Dependent

CLONE = "haop_upgrade"  # its application_name on the primary


@dataclass(frozen=True, slots=True)
class Target:
    """What the cluster is to become, and how."""

    programs: Programs
    by_dump: bool = False
    ctype: str | None = None  # for the databases that have C


@dataclass(frozen=True, slots=True, kw_only=True)
class Conversion:
    """The steps on the primary's disk, in their order. Each raises the errors of `RunningJob.until`."""

    old: Cluster
    new: Cluster
    node: str
    source: Source
    target: Target
    stale: Sequence[Dependent] = ()  # to compute again after pg_upgrade

    def prepare(self) -> Offer:
        """Create the empty cluster of the new version, and ask what it has."""
        jobs.run(self.old, self.node, "begin", self._method)
        environment = {**self._environment, "HAOP_QUERY": self.source.programs_query}
        options = self.source.initdb_options(self.target.ctype)
        lines = jobs.run(self.new, self.node, "prepare", self._method, *options, environment=environment)
        return Offer.parse(self.source, values(lines, "answer")[-1])

    def clone(self, say: Callable[[str], None], *, final: bool) -> AbstractContextManager[RunningJob]:
        """Return the job that clones the primary. It reports "following" if it is `final`, and then "cloned"."""
        return self._started(self.old, "clone", say, final=final)

    def convert(self, say: Callable[[str], None], *, final: bool) -> AbstractContextManager[RunningJob]:
        """Return the job that converts the clone to the new version.

        It reports "waiting" and, after the clone's "cloned", "converted". A dump reports "restored" before that.
        """
        return self._started(self.new, "convert", say, final=final)

    def discard(self) -> None:
        """Delete the clone and what was made of it; the next upgrade does so, if this fails."""
        with tolerated(f"the upgrade's clone may still take space on {self.node}"):
            jobs.run(self.old, self.node, "discard")

    def _started(
        self, cluster: Cluster, step: str, say: Callable[[str], None], *, final: bool
    ) -> AbstractContextManager[RunningJob]:
        arguments = (step, self._method, *(["final"] if final else []))
        return jobs.started(cluster, self.node, *arguments, environment=self._environment, say=say)

    @property
    def _method(self) -> str:
        return "dump" if self.target.by_dump else "link"

    @property
    def _environment(self) -> Mapping[str, str]:
        peer, user = self.old.peer_addresses()[self.node], _quoted(self.old.secrets.replication_user, "\\'")
        stale: dict[int, list[tuple[int, int]]] = {}
        for dependent in self.stale:
            stale.setdefault(dependent.database_oid, []).append((dependent.oid, dependent.attribute))
        return {
            "HAOP_OPTIONS": session.libpq_options(session.restore_settings(self.old.project.spec.postgres)),
            "HAOP_STALE": json.dumps(stale, separators=(",", ":")) if stale else "",
            "HAOP_REFRESH": query("upgrade/refresh"),
            "HAOP_CONTENTS": query("upgrade/contents"),
            "HAOP_CTYPE": self.target.ctype or "",
            "HAOP_SUPERUSER": self.source.superuser,
            "HAOP_SETTINGS": "\n".join(f"{name} = {_quoted(value)}" for name, value in self.source.settings.items()),
            "HAOP_PRIMARY": f"host={peer.host} port={peer.port} user={user} application_name={CLONE}",
            "HAOP_CHECKSUMS": "yes" if self.target.by_dump or self.source.has_checksums else "",
        }


def _quoted(value: str, quote: str = "''") -> str:
    """Quote a value for `postgresql.conf` or, with another escape as `quote`, for a connection string."""
    return "'" + value.replace("\\", "\\\\").replace("'", quote).replace("\n", "\\n") + "'"
