"""A running cluster of 0.3.0 has its sessions in the application's databases, until one `haop up` moves them."""

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from tests import support
from tests.addons.pooler.support import answers, pooler_dsn, pooler_table
from tests.core.postgres.maintenance_database import await_health, copy_and_rename
from tests.releases.versions import CURRENT, append, baseline_exit_code, project_of, released, start


@pytest.mark.timeout(900)
def test_up_moves_the_sessions(runtime):
    with released("39f6837") as old, project_of(old, runtime) as project:
        append(project / "haop.toml", pooler_table(runtime))
        append(project / "haop.toml", f"[endpoint]\nport = {support.free_ports(2)}")
        start(old, project)
        cluster = Cluster.of(load(project))
        CURRENT.run(project, "switchover", "--yes")
        await_health(cluster)

        CURRENT.run(project, "up", "--yes", code=baseline_exit_code(project))
        for name in ("postgres", "shop"):
            copy_and_rename(cluster, name)
        await_health(cluster)
        assert answers(pooler_dsn(cluster))
        CURRENT.run(project, "check")
