"""`haop join`: take over a cluster over several hosts on another machine, from a copy of its project folder."""

from haop.engines import primary_setup
from haop.errors import HaopError, Refused
from haop.project import ENV, Project, certificates
from haop.project.audit import record
from haop.runtimes.hosts import shared_files
from haop.runtimes.hosts.runtime import HostsRuntime
from haop.runtimes.hosts.stack import HostStack


def join(project: Project) -> str:
    """Read `.env` and the cluster's authority from the host that has the newest, and admit this machine.

    Returns:
        The name of that host.

    Raises:
        Refused: the project has its `.env`, or its cluster has no hosts.
        HaopError: no host has them; with the reason of each.
    """
    if not (places := project.spec.hosts):
        raise Refused("this cluster runs on one machine", hint=f"copy {ENV} and .haop from its folder there")
    if (project.root / ENV).exists():
        raise Refused(f"{project.root} has its {ENV} already", hint="to read that of the cluster, move it away")
    found, reasons = {}, []
    for node in project.spec.nodes:
        host = places.host(project.spec.host_of(node.name))
        try:
            if shared := shared_files.fetch(HostStack(project, None, host), node.name):
                found[host.name] = shared
            else:
                reasons.append(f"{host.name} has no container of {node.name}")
        except HaopError as error:
            reasons.append(error.message)
    if not found:
        raise HaopError("; ".join(dict.fromkeys(reasons)), hint=f"copy {ENV} and .haop/tls from the folder of haop up")
    newest = max(found, key=lambda name: found[name].version)
    shared_files.write(project, found[newest])
    primary_setup.remember(project, project.secrets())
    certificates.issue(project.tls, "haop", "127.0.0.1")
    HostsRuntime(project, project.secrets().cluster_id).admit()
    record(project, "join", f"read {', '.join(found[newest].files)} from {newest}")
    return newest
