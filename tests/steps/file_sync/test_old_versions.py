"""The volume with a former follower's old versions outlasts a prune, but not `haop down --volumes`."""

from haop.clients.docker import file_workers
from haop.clients.docker.containers import IDENTITY
from haop.model.config.sidecar import LINK
from haop.steps.file_sync import containers
from haop.system.programs import run
from tests import support
from tests.conftest import require_compose


def test_old_versions_stay_in_use_after_the_sync_has_ended(folder, haop):
    require_compose()
    with support.running(support.make_project(folder / "shop", runtime="compose")) as shop:
        docker = shop.runtime.containers(LINK)
        volume = f"{docker.project}_haop_files"
        labels = {"com.docker.compose.project": docker.project, "com.docker.compose.volume": "haop_files"}
        file_workers.ensure_volume(docker, volume, {**labels, IDENTITY: docker.identity})

        def listed(*words):
            return run(("docker", "volume", "ls", "--quiet", "--filter", f"name={volume}", *words)).stdout.split()

        containers.reconcile(shop)

        assert (listed(), listed("--filter", "dangling=true")) == ([volume], [])
        assert (done := haop("-C", str(shop.project.root), "down", "--volumes", "--yes")).code == 0, done
        assert listed() == []
