"""`haop up` is killed during the first start or while it converges; the next `haop up` completes the work."""

import random
import re
import secrets
import subprocess
import sys
from pathlib import Path

import pytest

from haop.cluster import Cluster
from haop.model.health import Health
from haop.operations import status
from haop.project import load
from tests import support
from tests.failure_points import interrupt

ROWS = 1000
_CONVERGING, _RESTARTING = "haop.engines.streaming.converge", "haop.engines.streaming.restart"
# Kill point of the first start, the change that follows, and kill point of the `up` that applies the change.
POINTS = {
    "no_roles_and_passwords_set_on_primary": (
        "before set up roles",
        "every password",
        "after haop.engines.primary_setup.set_passwords",
    ),
    "cloning_and_primary_restarted": (
        "before haop.engines.primary_setup.make_database",
        "max_connections down",
        f"after {_RESTARTING}._stop_and_start",
    ),
}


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


def change(root: Path, what: str) -> Cluster:
    """Edit haop.toml or .env, and load the cluster again."""
    config, env = root / "haop.toml", root / ".env"
    if what.startswith("max_connections"):
        value = random.randrange(60, 90)
        text = re.sub(r"^max_connections = .*\n", "", config.read_text(), flags=re.MULTILINE)
        line = f'max_connections = "{value}"\n'
        config.write_text(re.sub(r"^(\[postgres\.parameters\].*\n)", rf"\g<1>{line}", text, flags=re.MULTILINE))
    else:
        env.write_text(
            re.sub(
                r"^(\w+_PASSWORD)=.*",
                lambda found: f"{found[1]}={secrets.token_urlsafe(12)}",
                env.read_text(),
                flags=re.MULTILINE,
            )
        )
    return Cluster.of(load(root))


def assert_converged(cluster: Cluster) -> None:
    wanted = cluster.project.spec.parameters.get("max_connections", "100")
    for node in cluster.project.spec.nodes:
        assert support.sql(cluster, node.name, "SHOW max_connections") == [(wanted,)]
        with support.connect(cluster, node.name, cluster.accounts.application) as link:
            assert link.execute("SELECT count(*), sum(id) FROM kept").fetchall() == [(ROWS, ROWS * (ROWS + 1) // 2)]


@pytest.mark.parametrize("point", POINTS)
def test_up_killed_at_a_named_point_is_completed_by_the_next(folder, runtime, point):
    boot, what, converge = POINTS[point]
    cluster = support.make_project(folder / "shop", runtime=runtime)
    command = ("-C", cluster.project.root, "up", "--yes")
    try:
        interrupt(command, boot)
        complete_with_up(cluster)
        with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
            link.execute(f"CREATE TABLE kept AS SELECT id FROM generate_series(1, {ROWS}) AS id")
        cluster = change(cluster.project.root, what)
        interrupt(command, converge)
        assert_converged(complete_with_up(cluster))
    except BaseException:
        support.print_logs(cluster)
        raise
    finally:
        support.destroy(cluster)
