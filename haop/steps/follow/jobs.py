"""Runs the scripts of `templates/follow/` on the disk of a node."""

from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager

from haop.core.cluster import Cluster
from haop.core.project import rendering
from haop.core.runtimes.jobs import RunningJob
from haop.model.service import Endpoint, Job
from haop.model.settings import FOLLOWER


@contextmanager
def started(
    cluster: Cluster,
    node: str,
    script: str,
    step: str,
    environment: Mapping[str, str],
    *,
    server: Endpoint | None = None,
) -> Iterator[RunningJob]:
    """Start a step of a script on a node's disk, and yield the running job.

    Only a step that clones a `server` has a network and passwords.
    """
    if server:
        user = cluster.secrets.replication_user.replace("'", "\\'")
        primary = f"host={server.host} port={server.port} user='{user}' application_name={FOLLOWER}"
        environment = {**environment, "HAOP_PRIMARY": primary}
    job = Job(
        name=f"follow-{step}",
        script=rendering.script(script, cluster.project.spec),
        arguments=(step,),
        environment=environment,
        has_network=server is not None,
    )
    with closing(cluster.runtime.run_job(node, job, lambda _line: None)) as output:
        yield RunningJob(output)
