"""The table `[follow]` of `haop.toml`. Both machines have it."""

import re
from dataclasses import dataclass
from typing import ClassVar, Self

from haop.model.config.sidecar import LINK, Sidecar
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError, Table
from haop.model.service import Endpoint

TABLE = "follow"
PORT = 5440
RECORDS = "/records"  # in the container; it has only the pairing's folder
_PEER = re.compile(r"((?:[A-Za-z0-9][A-Za-z0-9_-]{0,62}\.)*[A-Za-z0-9][A-Za-z0-9_-]{0,62}):(\d{1,5})")


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkSettings(Sidecar):
    """The keys of `[follow]`. `haop.steps.follow.config.Link` adds the service that they configure."""

    name: ClassVar[str] = LINK
    table: ClassVar[str] = TABLE

    port: int = PORT
    peer: Endpoint | None = None  # None: only the other machine can begin a connection
    files: bool = False  # whether the follower keeps a copy of the application's files
    declines_files: bool = False  # `files = false` is written, which 0.6.0 never did
    exclude: tuple[str, ...] = ()  # mounts, or paths in them
    image: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
        """Parse the table `[follow]` of `haop.toml`; None unless it is `given`. Raises `SpecError`."""
        if not given:
            return None
        port = table.integer("port", at_least=1, at_most=65535, default=PORT)
        found = _PEER.fullmatch(table.matching("peer", _PEER, 'a host and a port, such as "10.0.0.2:5440"') or "")
        files = table.flag("files", default=False)
        exclude = tuple(each.rstrip("/") for each in table.texts("exclude"))
        table.close()
        if not all(each and each.isprintable() for each in exclude):
            raise SpecError(table.key("exclude"), 'expected names of volumes and folders, such as ["cache", "./logs"]')
        if found and not 0 < int(found[2]) < 2**16:
            raise SpecError(table.key("peer"), f"expected a port from 1 to 65535, not {found[2]}")
        peer = Endpoint(found[1], int(found[2])) if found else None
        declines_files = not files and "files" in table.values
        return cls(port=port, peer=peer, files=files, declines_files=declines_files, exclude=exclude)


def link_of(spec: ClusterSpec) -> LinkSettings | None:
    """Return the cluster's table `[follow]`; None if it has none."""
    return found if isinstance(found := spec.sidecars.get(LINK), LinkSettings) else None
