"""A volume fills up during a clone: haop reports it, and the primary keeps running."""

import subprocess
from pathlib import Path

from tests import support
from tests.conftest import Haop, require_compose


def docker(*arguments: str) -> str:
    return subprocess.run(("docker", *arguments), check=True, capture_output=True, text=True).stdout


def test_clone_on_full_disk_is_reported_and_not_retried(folder: Path, haop: Haop) -> None:
    require_compose()
    cluster = support.make_project(folder / "shop", runtime="compose", postgres=15)
    name = cluster.project.spec.name
    small = f"{name}_db2"
    # A volume of 20 MB, too small for a data directory.
    options = ("type=tmpfs", "device=tmpfs", "o=size=20m")
    labels = (
        f"com.docker.compose.project={name}",
        "com.docker.compose.volume=db2",
        f"io.haop.id={cluster.secrets.cluster_id}",
    )
    docker(
        "volume",
        "create",
        *(a for o in options for a in ("--opt", o)),
        *(a for x in labels for a in ("--label", x)),
        small,
    )
    try:
        failed = haop("-C", str(cluster.project.root), "up")
        assert failed.code == 1
        assert "db2 ended: the base backup from db1 failed" in failed.err
        assert "No space left on device" in failed.err
        assert "make room on the disk" in failed.err
        assert docker("inspect", "-f", "{{.State.Running}}", f"{name}-db2-1").strip() == "false", (
            "the clone is not retried"
        )
        assert support.sql(cluster, "db1", "SELECT count(*) FROM pg_stat_replication") == [(0,)]
        assert support.sql(cluster, "db1", "SELECT pg_is_in_recovery()") == [(False,)], "the primary keeps running"
    finally:
        support.destroy(cluster)
