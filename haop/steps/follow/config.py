"""The service `link` that the table `[follow]` of `haop.toml` becomes. Both machines have it."""

import json
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import ClassVar

from haop.core.project import CONFIG, ENV
from haop.core.state.records.pairing import LINK_FOLDER
from haop.guard.config import image
from haop.model.authentication import admin_credentials
from haop.model.config.endpoint import EVERY_ADDRESS
from haop.model.config.sidecar import SidecarContext
from haop.model.config.sidecar_roles import UsesSlots, WorksInGuard
from haop.model.service import Service
from haop.model.settings import FOLLOWER
from haop.steps.file_sync import sync_status
from haop.steps.peer.settings import PORT, RECORDS, LinkSettings
from haop.system import package

SETTINGS = "link.json"  # among its secrets


@dataclass(frozen=True, slots=True, kw_only=True)
class Link(LinkSettings, UsesSlots, WorksInGuard):
    """The sidecar that opens one TLS port, for the other machine alone."""

    serves_clients: ClassVar[bool] = False
    runs_on_follower: ClassVar[bool] = True
    logs_as_node: ClassVar[bool] = True
    slots: ClassVar[tuple[str, ...]] = (FOLLOWER,)
    templates: ClassVar[tuple[str, ...]] = ("link.sh",)

    @property
    def has_guard_threads(self) -> bool:
        return True

    def service(self, context: SidecarContext) -> Service:
        """Return the definition of the link's service.

        It has `haop.toml` and `.env` for the other machine, which must be able to go on without this one.
        """
        user, password = admin_credentials(context.secrets)
        files = {name: context.text_of(name) for name in (CONFIG, ENV)}
        settings = {"nodes": context.nodes, "user": user, "password": password, "files": files}
        if self.files:
            settings["copy_container"] = sync_status.container_name(context.cluster)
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
            writable_folders={LINK_FOLDER.name: f"{RECORDS}/{LINK_FOLDER.name}"},
            secrets={PurePosixPath(SETTINGS): json.dumps(settings), PurePosixPath("ca.crt"): context.authority},
        )


SIDECARS = (Link,)
