"""An adopted stack with files: the drill runs by itself for each store, and its failure reaches the owner."""

import pytest

from haop.system.waiting import wait_until
from tests.backup.files.application import add_application, uploads, write
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.monitoring.receiver import Receiver
from tests.restore.drill.support import assert_proved, await_scheduled
from tests.restore.machine.machines import remove
from tests.steps.protect.stack import HAOP, plain

pytestmark = pytest.mark.timeout(1200)


def test_each_store_gets_a_drill_and_a_failure_is_an_alert(monkeypatch):
    with plain() as stack, Store(docker_bridge()).running() as store, Receiver().running() as receiver:
        for name, value in {"ENDPOINT": store.url, "KEY_ID": KEY_ID, "KEY": KEY}.items():
            monkeypatch.setenv(f"OFFSITE_{name}", value)
        add_application(stack)
        write(uploads(stack) / "a.png", "an upload")
        adopt = ("adopt", "db", "--backup", str(stack.repository), "--backup-files", "--yes", "--offsite")
        try:
            assert "downloads about " in stack.haop(*adopt, f"s3://{BUCKET}/first")
            (first,) = await_scheduled(stack, 1)
            assert (first["verdict"], first["tables"], first["sampled_files"] > 3) == ("passed", 1, True), first
            assert_proved(lambda *command: stack.run(*HAOP, *command, code=None).stdout, stack.project.name, first)

            with (stack.project / "haop.toml").open("a") as config, (stack.project / ".env").open("a") as env:
                config.write("\n[notify]\n")
                env.write(f'\nNOTIFY_URLS="{receiver.url}"\n')
            add_application(stack, "/cache")
            stack.docker("compose", "exec", "app", "touch", "/cache/unsaved")
            stack.haop("adopt", "db", "--yes", "--offsite", f"s3://{BUCKET}/second", code=None)
            second, _ = await_scheduled(stack, 2)
            assert (second["store"], second["verdict"]) == (f"s3://{BUCKET}/second", "missed"), second
            assert stack.haop("status", "--json", code=3)["offsite"]["answer"] == "no"

            store.bucket.objects.filter(Prefix="second/").delete()
            stack.docker("restart", f"{stack.project.name}-offsite-1")  # it begins with a listing
            stack.haop("backup", code=None)
            for text in ("the snapshot lacks /cache of app", "objects were gone", "repository was gone"):
                wait_until(lambda text=text: text in str(receiver.messages), deadline=240, pause=1, waiting_for=text)
        finally:
            remove(stack)
