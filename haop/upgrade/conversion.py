"""One conversion of a clone of the primary into a cluster of the new version: the rehearsal, or the final one."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.upgrade import jobs
from haop.upgrade.databases import Offer, Source

CLONE = "haop_upgrade"  # its application_name on the primary


@dataclass(frozen=True, slots=True, kw_only=True)
class Conversion:
    """The steps on the primary's disk, in their order. Each raises the errors of `jobs.RunningJob.until`."""

    old: Cluster
    new: Cluster
    node: str
    source: Source
    by_dump: bool

    def prepare(self) -> Offer:
        """Create the empty cluster of the new version, and ask what it has."""
        jobs.run(self.old, self.node, "begin", self._method)
        environment = {**self._environment, "HAOP_QUERY": self.source.programs_query}
        lines = jobs.run(
            self.new, self.node, "prepare", self._method, *self.source.initdb_options, environment=environment
        )
        return Offer.parse(self.source, jobs.values(lines, "answer")[-1])

    def clone(self, say: Callable[[str], None], *, final: bool) -> AbstractContextManager[jobs.RunningJob]:
        """Says "following" if it is final; then "cloned"."""
        return self._started(self.old, "clone", say, final=final)

    def convert(self, say: Callable[[str], None], *, final: bool) -> AbstractContextManager[jobs.RunningJob]:
        """Says "waiting"; then, some time after the clone's "cloned", "converted"."""
        return self._started(self.new, "convert", say, final=final)

    def discard(self) -> None:
        """Delete the clone and what was made of it; the next upgrade does so, if this fails."""
        with suppress(HaopError):
            jobs.run(self.old, self.node, "discard")

    def _started(
        self, cluster: Cluster, step: str, say: Callable[[str], None], *, final: bool
    ) -> AbstractContextManager[jobs.RunningJob]:
        arguments = (step, self._method, *(["final"] if final else []))
        return jobs.started(cluster, self.node, *arguments, environment=self._environment, say=say)

    @property
    def _method(self) -> str:
        return "dump" if self.by_dump else "link"

    @property
    def _environment(self) -> Mapping[str, str]:
        peer, user = self.old.peer_addresses()[self.node], _quoted(self.old.secrets.replication_user, "\\'")
        return {
            "HAOP_SUPERUSER": self.source.superuser,
            "HAOP_SETTINGS": "\n".join(f"{name} = {_quoted(value)}" for name, value in self.source.settings.items()),
            "HAOP_PRIMARY": f"host={peer.host} port={peer.port} user={user} application_name={CLONE}",
            "HAOP_CHECKSUMS": "yes" if self.by_dump or self.source.has_checksums else "",
        }


def _quoted(value: str, quote: str = "''") -> str:
    """A value of `postgresql.conf`; with another escape of the quote, of a connection string."""
    return "'" + value.replace("\\", "\\\\").replace("'", quote).replace("\n", "\\n") + "'"
