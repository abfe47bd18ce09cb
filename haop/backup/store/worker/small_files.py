"""Uploads the small files at the top of the repository, and the project's configuration."""

import shutil
from contextlib import suppress

from haop.backup.store.failures import StoreFailed
from haop.backup.store.rules import uploads
from haop.backup.store.rules.digest import short_digest
from haop.backup.store.rules.objects import CONFIGURATION, METADATA, TOP
from haop.backup.store.worker import log
from haop.backup.store.worker.inventory import Inventory
from haop.backup.store.worker.session import Session


class Metadata:
    def __init__(self, session: Session, inventory: Inventory) -> None:
        self._session, self._inventory = session, inventory
        self._contents: dict[str, bytes] | None = None  # by the name of the object

    def upload(self) -> None:
        """Upload a revision of each file that differs from the store's."""
        inventory = self._inventory
        if self._contents is None:
            self._contents = self._download()
        for name in METADATA:
            content, stored = self._session.folder.content(name), inventory[TOP].newest.get(name, "")
            if content is not None and content != self._contents.get(stored):
                revision = inventory.store(content, TOP, name)
                self._contents.pop(stored, None)
                self._contents[revision] = content

    def _download(self) -> dict[str, bytes]:
        session, newest = self._session, self._inventory[TOP].newest
        if not (names := [newest[name] for name in METADATA if name in newest]):
            return {}
        (target := session.work / "metadata").mkdir(exist_ok=True)
        with suppress(StoreFailed):  # An object that cannot be read gets a revision.
            session.rclone.download(session.prefix, names, target, "--s3-no-head-object")
        contents = {file.name: file.read_bytes() for file in target.iterdir()}
        shutil.rmtree(target)
        return contents


def upload_configuration(session: Session, inventory: Inventory) -> None:
    """Upload the applied haop.toml, .env and certificates, which the service has only with the owner's consent."""
    file = session.settings.secrets / "configuration.json"
    is_given = file.exists()
    content = file.read_bytes() if is_given else b"{}\n"
    digest = short_digest(content)
    if digest != inventory.configuration_digest:
        session.timers.forget(CONFIGURATION)
        inventory.configuration_digest = digest
    if CONFIGURATION in session.timers.times:
        return
    if name := uploads.next_configuration(inventory.list_again(CONFIGURATION), digest, is_given=is_given):
        inventory.store(content, CONFIGURATION, name)
        log.write("LOG", "copied the configuration")
        inventory.review()
    session.timers.mark(CONFIGURATION)
