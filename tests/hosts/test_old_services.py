"""A service of a former host still runs when the primary is lost."""

from haop.system.programs import run
from tests import support
from tests.conftest import require_compose


def test_old_watcher_is_not_taken_for_a_primary(haop, folder):
    require_compose()
    with support.running(support.make_project(folder / "shop", runtime="hosts")) as cluster:
        watcher, name = "watch-here", f"{cluster.project.spec.name}-watch-former-1"
        config = cluster.runtime.containers(watcher).inspect(watcher)["Config"]
        labels = config["Labels"] | {"com.docker.compose.service": "watch-former"}
        options = [f"--label={key}={value}" for key, value in labels.items()]
        run(
            (
                "docker",
                "run",
                "--detach",
                "--init",
                f"--name={name}",
                *options,
                "--entrypoint=sleep",
                config["Image"],
                "600",
            )
        )
        try:
            assert cluster.runtime.orphans() == ["watch-former"]
            cluster.engine.stop(support.primary_of(cluster))
            done = haop("-C", str(cluster.project.root), "failover", "--accept-loss")
            assert "watch-former" not in done.err
        finally:
            run(("docker", "rm", "--force", "--volumes", name))
