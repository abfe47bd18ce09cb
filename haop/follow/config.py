"""The table `[follow]` of `haop.toml`, and the service `link` that it becomes. Both machines have it."""

import json
import re
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar, Self

from haop.guard.config import image
from haop.model.authentication import admin_of
from haop.model.config.endpoint import EVERY_ADDRESS
from haop.model.config.sidecar import LINK, Sidecar, SidecarContext
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError, Table
from haop.model.service import Endpoint, Service
from haop.model.settings import FOLLOWER
from haop.project import CONFIG, ENV, file_sync_status, pairing
from haop.system import package

TABLE = "follow"
PORT = 5440
RECORDS = "/records"  # in the container; it has only the relation's folder
SETTINGS = "link.json"  # among its secrets
_PEER = re.compile(r"((?:[A-Za-z0-9][A-Za-z0-9_-]{0,62}\.)*[A-Za-z0-9][A-Za-z0-9_-]{0,62}):(\d{1,5})")


@dataclass(frozen=True, slots=True, kw_only=True)
class Link(Sidecar):
    """One TLS port, for the other machine alone."""

    name: ClassVar[str] = LINK
    table: ClassVar[str] = TABLE
    serves_clients: ClassVar[bool] = False
    runs_on_follower: ClassVar[bool] = True
    logs_as_node: ClassVar[bool] = True
    slots: ClassVar[tuple[str, ...]] = (FOLLOWER,)
    templates: ClassVar[tuple[str, ...]] = ("link.sh",)

    port: int = PORT
    peer: Endpoint | None = None  # None: only the other machine can begin a connection
    files: bool = False  # whether the follower keeps a copy of the application's files
    exclude: tuple[str, ...] = ()  # places, or paths in them
    image: str | None = None

    @classmethod
    def from_table(cls, table: Table, *, given: bool) -> Self | None:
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
        return cls(port=port, peer=peer, files=files, exclude=exclude)

    def service(self, context: SidecarContext) -> Service:
        """It has `haop.toml` and `.env` for the other machine, which must be able to go on without this one."""
        user, password = admin_of(context.secrets)
        files = {name: context.text_of(name) for name in (CONFIG, ENV)}
        settings = {"nodes": context.nodes, "user": user, "password": password, "files": files}
        if self.files:
            settings["copy_container"] = file_sync_status.container_name(context.cluster)
        return Service(
            name=self.name,
            **image(),
            script="link.sh",
            user="0",
            capabilities=("KILL", "SETGID", "SETUID"),
            address=EVERY_ADDRESS,
            port=self.port,
            listens_on=PORT,
            is_internal=True,
            reaps=True,
            reloads=True,  # a restart would end the stream, and after a change of passwords it could not begin again
            environment={"HAOP_PEER": str(self.peer or ""), "HAOP_CODE": package.digest()[:12]},
            writable_folders={pairing.FOLDER: f"{RECORDS}/{pairing.FOLDER}"},
            secrets={PurePosixPath(SETTINGS): json.dumps(settings), PurePosixPath("ca.crt"): context.authority},
        )


SIDECARS = (Link,)


def link_of(spec: ClusterSpec) -> Link | None:
    return found if isinstance(found := spec.sidecars.get(LINK), Link) else None
