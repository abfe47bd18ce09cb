"""An adopted volume may be missing, or its owner may have put other files there, which `adopted.sh` recognises."""

from contextlib import closing
from dataclasses import replace

from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.config.spec import node_image
from haop.model.service import State
from haop.model.status import ClusterStatus, Unreachable, replaced_data_error
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_UNDEFINED_FILE = "58P01"
_COUNT_STOP = '[ ! -e "$0" ] || sh "$0" stop'  # a node of an earlier release lacks the script


def run(cluster: Cluster, node: str, *arguments: str) -> str:
    """Run a command of `adopted.sh` on a node's volume in a temporary container, and return its output."""
    service = cluster.services()[node]
    service = replace(
        service, script="adopted.sh", environment={**service.environment, "HAOP_ADMIN": cluster.secrets.admin_user}
    )
    try:
        with closing(cluster.runtime.run_isolated(service, arguments, lambda _: None, node=node)) as output:
            return b"".join(output).decode(errors="replace").strip()
    except HaopError as error:
        raise HaopError(f"in the volume of {node}: {error.reason}") from error


def missing(cluster: Cluster, status: ClusterStatus) -> str | None:
    """Return the node whose adopted volume does not exist, as in a copied folder on another machine; else None."""
    spec = cluster.project.spec
    if spec.hosts or any(node.service.state is not State.ABSENT for node in status.nodes):
        return None
    for node, volume in spec.application.volumes.items():
        from haop.clients.docker import volumes  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        if not volumes.exists(cluster.runtime.containers(node).client, volume):
            return node
    return None


def create_missing(cluster: Cluster, *others: str) -> None:
    """Create the adopted volume and the `others` (volumes or folders) empty, if this machine lacks them."""
    from haop.clients.docker import helpers, volumes  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    spec = cluster.project.spec
    docker = cluster.runtime.containers(spec.nodes[0].name)
    for source in (*spec.application.volumes.values(), *others):
        if volumes.exists(docker.client, source):
            continue
        if source.startswith("/"):
            helpers.ensure_folder(docker, node_image(spec), source)
        else:
            volumes.create(docker.client, source)


def replace_lost(cluster: Cluster, progress: Progress) -> None:
    """Create a removed volume empty if another node has data to clone. A folder may only lack the mount of its disk."""
    spec, runtime = cluster.project.spec, cluster.runtime
    for node, volume in spec.application.volumes.items():
        containers = runtime.containers(node)
        if volume.startswith("/") or containers.volume_exists(node):
            continue
        if containers.inspect(node):  # it keeps its volume, so `haop.toml` has another name, perhaps a mistyped one
            continue
        if any(runtime.state(other.name).state is not State.ABSENT for other in spec.nodes):
            with progress.step(f"create the lost volume {volume} again, empty"):
                create_missing(cluster)


def count_stop(cluster: Cluster) -> None:
    """Count a stop in the adopted volume, so that haop can recognise an earlier copy of the volume.

    Call this before the whole cluster stops.
    """
    for node in cluster.project.spec.application.volumes:
        with tolerated(f"haop may not recognise an earlier copy of the volume of {node}"):
            containers = cluster.runtime.containers(node)
            if (found := containers.inspect(node)) and found["State"]["Status"] == "running":
                containers.execute(node, "sh", "-c", _COUNT_STOP, "/etc/haop/adopted.sh")


def write_note(cluster: Cluster) -> None:
    """Rewrite haop's note in the adopted volume of a running node.

    A node writes the note when it starts, but settings and releases change without a start.
    """
    for node in cluster.project.spec.application.volumes:
        with tolerated(f"the note in the volume of {node} may be outdated"):
            if cluster.runtime.state(node).state is State.RUNNING:
                cluster.runtime.containers(node).execute(node, "sh", "/etc/haop/adopted.sh", "note")


def relabel(cluster: Cluster) -> None:
    """Give the adopted volume's files the shared SELinux label again.

    A start without the override, or files that were put back, may have changed it.
    """
    spec = cluster.project.spec
    for node, volume in spec.application.volumes.items():
        from haop.clients.docker import selinux  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

        with tolerated(f"SELinux may keep {node} from its data"):
            selinux.share(cluster.runtime.containers(node).client, node_image(spec), volume)


def put_back(cluster: Cluster) -> str | None:
    """Return the node whose files in the adopted volume the owner has replaced; None if there is none."""
    for node in cluster.project.spec.application.volumes:
        found = cluster.runtime.state(node)
        is_stopped = found.state in {State.STOPPED, State.ABSENT} and cluster.runtime.containers(node).inspect(node)
        if found.put_back or (is_stopped and run(cluster, node, "examine")):
            return node
    return None


def notice_put_back(cluster: Cluster, status: ClusterStatus) -> bool:
    """Examine a node whose files seem damaged or gone, and return whether they turn out to have been put back.

    A node examines its volume when it starts. Files that are replaced while it runs look like a failed disk.
    """
    for node in map(status.node, cluster.project.spec.application.volumes):
        is_lost = node.service.needs_rebuild and node.service.state is State.STOPPED
        if not node.service.put_back and (is_lost or (isinstance(node, Unreachable) and node.code == _UNDEFINED_FILE)):
            with tolerated(f"the volume of {node.name} was not examined"):
                return bool(run(cluster, node.name, "examine"))
    return False


def require_own_files(cluster: Cluster) -> None:
    """Refuse if the owner has replaced the files in the adopted volume.

    Another node would otherwise start, and serve the data that were replaced.
    """
    if node := put_back(cluster):
        raise replaced_data_error(node)
