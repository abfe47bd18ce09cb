"""`haop up` is killed during the first start or while it converges; the next `haop up` completes the work."""

import re
import secrets
import subprocess
import sys
from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import load_folder
from haop.model.health import Health
from tests import support
from tests.failure_points import interrupt

ROWS = 1000


def complete_with_up(cluster: Cluster) -> Cluster:
    """Run `haop up`, and assert that it succeeds and leaves no restart pending."""
    argv = (sys.executable, "-m", "haop", "-C", str(cluster.project.root), "up", "--yes")
    process = subprocess.run(
        argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=240, check=False
    )
    output = process.stdout
    assert process.returncode == 0, output
    found = status.observe(cluster)
    assert found.health is Health.HEALTHY, (found.findings, output)
    assert "restart-needed" not in output
    return cluster


def change_passwords(root: Path) -> Cluster:
    env = root / ".env"
    env.write_text(
        re.sub(
            r"^(\w+_PASSWORD)=.*",
            lambda found: f"{found[1]}={secrets.token_urlsafe(12)}",
            env.read_text(),
            flags=re.MULTILINE,
        )
    )
    return Cluster.of(load_folder(root))


def assert_converged(cluster: Cluster) -> None:
    for node in cluster.project.spec.nodes:
        with support.connect(cluster, node.name, cluster.accounts.application) as link:
            assert link.execute("SELECT count(*), sum(id) FROM kept").fetchall() == [(ROWS, ROWS * (ROWS + 1) // 2)]


def test_up_killed_at_a_named_point_is_completed_by_the_next(folder, runtime):
    cluster = support.make_project(folder / "shop", runtime=runtime)
    command = ("-C", cluster.project.root, "up", "--yes")
    try:
        interrupt(command, "before set up roles")
        complete_with_up(cluster)
        with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
            link.execute(f"CREATE TABLE kept AS SELECT id FROM generate_series(1, {ROWS}) AS id")
        cluster = change_passwords(cluster.project.root)
        interrupt(command, "after haop.core.engines.primary_setup.set_passwords")
        assert_converged(complete_with_up(cluster))
    except BaseException:
        support.print_logs(cluster)
        raise
    finally:
        support.destroy(cluster)
