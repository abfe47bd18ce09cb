"""A stack that has an offsite store and is then lost, and the folders in which it comes back."""

import copy
import shutil
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from haop.system.waiting import wait_until
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.steps.protect.stack import Stack, plain

URL = f"s3://{BUCKET}/shop"


@dataclass
class Lost:
    stack: Stack
    store: Store
    saved: Path  # its folder as it was

    @contextmanager
    def new_folder(self, *files, suffix="new"):
        """Yield a stack in a folder with only the recovery file and these files of the lost folder."""
        new = copy.deepcopy(self.stack)
        new.folder = self.stack.folder.with_name(self.stack.name + suffix)
        new.project, new.container = (
            new.folder / self.stack.project.name,
            f"{new.folder.name if files else new.name}-db-1",
        )
        new.folder.mkdir()
        shutil.copy(next(self.saved.glob("*/.haop/*-recovery.env")), new.folder)
        self.copy(new, *files)
        try:
            yield new
        finally:
            remove(new)
            shutil.rmtree(new.folder)

    def copy(self, new, *files):
        for name in files:
            (new.folder / name).parent.mkdir(exist_ok=True)
            shutil.copy(self.saved / name, new.folder / name)


def restore(stack, *options, code=0):
    return stack.haop("restore", "machine", URL, "--line", "original", "--yes", *options, code=code)


def remove(stack):
    stack.docker("rm", "--force", stack.guard)  # else it would create the others again
    stack.remove()
    stack.docker("volume", "rm", "--force", f"haop-endpoint-{stack.project.name}")
    shutil.rmtree(stack.repository, ignore_errors=True)


@contextmanager
def lost_stack(command, change, /, *, backup_code=0, **service):
    """Protect or adopt a stack with `--offsite`, let `change` work on it, and remove it once the store has that."""
    with plain(**service) as stack, Store(docker_bridge()).running() as store:
        with pytest.MonkeyPatch.context() as patch:
            for name, value in {"ENDPOINT": store.url, "KEY_ID": KEY_ID, "KEY": KEY}.items():
                patch.setenv(f"OFFSITE_{name}", value)
            stack.haop(
                *command, "db", "--backup", str(stack.repository), "--offsite", URL, "--no-backup-files", "--yes"
            )
        stack.bucket = store.bucket
        change(stack)
        del stack.bucket  # the stack is copied
        stack.haop("backup", "--full", code=backup_code)
        stack.docker("restart", f"{stack.project.name}-offsite-1")  # it begins with an upload
        newest, copied = max(stack.repository.glob("backups/*.info")).stem, stack.repository / "offsite.backups"
        wait_until(lambda: newest in copied.read_text(), deadline=240, pause=1, waiting_for="the upload")
        remove(stack)
        saved = stack.folder.rename(stack.folder.with_name("saved"))
        try:
            yield Lost(stack, store, saved)
        finally:
            stack.folder.mkdir(exist_ok=True)
