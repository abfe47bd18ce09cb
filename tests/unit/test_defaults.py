"""A missing key of `haop.toml` means the safe value, unless the owner has written another, or it cannot work."""

from pathlib import Path

import pytest

from haop.core.project import Project, loading
from haop.core.state.records.configuration import PLACEMENT, Placement

CLUSTER = """
cluster = {{name = "shop", postgres = 17, runtime = "{runtime}"{cluster}}}
database = {{name = "shop", owner = "shop"}}
nodes = [{{name = "db1", port = 5433}}, {{name = "db2", port = 5434}}]
{tables}
"""
ADOPTED = 'endpoint = {service = "db", port = 0}'
PODMAN = Placement(no_home="Podman", no_service="Podman", reports_stops=False)
OF_0_6_0 = PLACEMENT.decode(b'{"socket": "/var/run/docker.sock", "no_home": null, "no_service": null}')


@pytest.mark.parametrize(
    ("runtime", "cluster", "tables", "placement", "expected"),
    [
        ("local", "", "", Placement(), (False, False, "test")),
        ("compose", "", "", Placement(), (True, False, "test")),
        ("compose", "", ADOPTED, Placement(), (True, True, "production")),
        ("compose", "", ADOPTED, PODMAN, (False, False, "production")),
        ("compose", "", ADOPTED, OF_0_6_0, (False, False, "production")),
        ("compose", "", f"{ADOPTED}\nguard = {{service = true}}", OF_0_6_0, (True, False, "production")),
        ("compose", "", f"{ADOPTED}\nguard = {{service = false}}", Placement(), (False, True, "production")),
        ("compose", "", f"{ADOPTED}\nguard = {{enabled = false}}", Placement(), (False, False, "production")),
        ("compose", ', environment = "test"', ADOPTED, Placement(), (True, True, "test")),
        ("compose", "", ADOPTED.replace("}", ", stop_with_stack = false}"), Placement(), (True, False, "production")),
    ],
)
def test_guard_service_stop_with_stack_and_environment(runtime, cluster, tables, placement, expected):
    config = CLUSTER.format(runtime=runtime, cluster=cluster, tables=tables)
    spec = loading.with_rebuilt_spec(Project(Path("/nowhere"), None, placement=placement, config=config)).spec
    assert (spec.guard_is_service, spec.application.stops_nodes, spec.environment) == expected
