"""The source reports an anonymous volume to its follower only if the volume has a file."""

from haop.application.synced_mounts import SyncedMounts
from haop.clients.docker.daemon import Docker
from haop.steps.follow.application import reporting
from tests.conftest import require_compose
from tests.core.compose import stacks


def test_only_an_anonymous_volume_with_a_file_is_reported():
    require_compose()
    script = "mkdir /empty/folder /full/folder; head -c 20M /dev/zero >/full/folder/file"
    created = stacks.docker("create", "-v", "/empty", "-v", "/full", "--entrypoint=sh", "postgres:18", "-c", script)
    try:
        stacks.docker("start", "--attach", created := created.strip())
        docker, synced = Docker(), SyncedMounts(places=(), user=0, group=0, private=())
        (listed,) = docker.client.containers(all=True, filters={"id": created})
        assert dict(reporting._unsynced_mounts(docker, listed, synced)) == {"/full": ""}
    finally:
        stacks.docker("rm", "--force", "--volumes", created)
