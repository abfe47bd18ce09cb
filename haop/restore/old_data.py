"""Finds the data directory that a restore has replaced."""

import shlex
from contextlib import closing
from pathlib import PurePosixPath

from haop.core.cluster import Cluster
from haop.model.service import Job
from haop.system.tolerance import tolerated

# `activate_restored` in templates/node/clone.sh renames the data directory; the names sort by time.
_NEWEST = 'for each in "$PGDATA".before-*; do if [ -d "$each" ]; then newest=$each; fi; done; printf %s "${newest:-}"'


def removal(cluster: Cluster, node: str, moved: tuple[str, str] | None) -> str | None:
    """Return the line that says how to delete the old data; None if the runtime has said that.

    `moved` is their node and folder, if the engine knows them. Otherwise `node` has renamed them at its start.
    """
    spec = cluster.project.spec
    node, folder = moved or (node, _newest(cluster, node))
    if not folder:
        return None
    inside = f"docker exec {spec.name}-{node}-1 " if spec.deployment.in_containers else ""
    where = f"on host {spec.host_of(node)}: " if spec.hosts else ""
    return f"the old data are kept; to delete them: {where}{inside}rm -rf {shlex.quote(folder)}"


def _newest(cluster: Cluster, node: str) -> str:
    spec, job = cluster.project.spec, Job(name="old-data", script=_NEWEST, arguments=(), environment={})
    if not cluster.runtime.data:
        return ""
    with tolerated(f"the old data are kept beside those of {node}, but haop cannot name their folder"):
        with closing(cluster.runtime.run_job(node, job, lambda _: None)) as output:
            folder = b"".join(output).decode()
        if folder and spec.deployment.in_containers:  # a job has the volume at another path than the node
            return str(PurePosixPath(spec.layout.data).with_name(PurePosixPath(folder).name))
        return folder
    return ""
