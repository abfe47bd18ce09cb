"""Allows this machine and the hosts in every node's `pg_hba.conf`, and keeps the entries of other operators.

This needs only ssh, so it also works for an operator whose connections the servers reject.
"""

import hashlib
import json
import platform
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath

from haop.core.project import Project
from haop.core.runtimes.hosts.stack import FILES, PATRONI, HostStack, on_each, packed
from haop.model import admission
from haop.model.admission import Admitted
from haop.model.authentication import derived_password
from haop.model.config.sections import image_layout
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_RELOAD_SECONDS = 15.0  # two of Patroni's loops, plus a margin


def wanted(project: Project, stacks: Mapping[str, HostStack], container_networks: Sequence[str] = ()) -> Admitted:
    """Return the addresses that the nodes should allow, with the current ones of this machine and reachable hosts.

    Args:
        project: the cluster's project.
        stacks: the cluster's hosts.
        container_networks: networks of this machine's containers, allowed until its next `haop up`.

    Raises:
        HostUnreachable: no host answers.
    """
    lists, own, sources = list[Admitted](), {*container_networks}, dict[str, set[str]]()

    def collect(stack: HostStack) -> None:
        _ = stack.containers.client  # fails early, so that an unreachable host is not queried again
        lists.extend(map(stack.admitted, _created(project, stack)))
        operator, sources[f"{admission.HOST_PREFIX}{stack.host.address}"] = stack.sources
        own.update(operator)

    on_each(stacks, collect)
    return admission.merge_allowlists(lists, {**sources, _operator(project): own}, project.spec.hosts, _mark(project))


def converge(project: Project, stacks: Mapping[str, HostStack], container_networks: Sequence[str] = ()) -> None:
    """Allow this machine and the hosts in `pg_hba.conf` of the reachable nodes, and reload the running nodes."""
    hosts, admitted = (
        project.spec.hosts,
        admission.without_revoked(wanted(project, stacks, container_networks), _mark(project)),
    )

    def write(stack: HostStack) -> None:
        for node in _created(project, stack):
            if not (settings := stack.containers.files.read(node, FILES / PATRONI)):
                continue
            if (before := stack.admitted(node)) != admitted:
                stack.containers.files.put(node, FILES, packed({admission.FILE: admission.serialise(admitted)}, 0))
            lines = admission.hba_lines(admitted, hosts, stack.hba_rules)
            former = admission.hba_lines(before, hosts, stack.hba_rules)
            if lines != former or not {*lines} <= {*json.loads(settings)["postgresql"]["pg_hba"]}:
                stack.amend(
                    node,
                    PATRONI,
                    lambda text: admission.apply_to_patroni_config(text, admitted, hosts, stack.hba_rules),
                )
                # Only for new lines: `haop up` reloads later, once the servers have the passwords of these files.
                if not {*lines} <= {*former}:
                    _reload(project, stack, node, lines)

    on_each(stacks, write)


def _mark(project: Project) -> str:
    return derived_password(project.secrets(exposed=True).postgres_password, admission.FILE)[:16]


def _operator(project: Project) -> str:
    """Return the key of this folder on this machine: two machines may have one name."""
    identity = f"{platform.node()}:{project.root}:{project.root.stat().st_ino}"
    return f"operator {hashlib.sha256(identity.encode()).hexdigest()[:12]}"


def _created(project: Project, stack: HostStack) -> list[str]:
    """Return the nodes of a host that have a container."""
    names = (node.name for node in project.spec.nodes if node.host == stack.host.name)
    return [name for name in names if stack.containers.inspect(name)]


def await_rules(project: Project, stack: HostStack, node: str) -> None:
    """After a reload, wait until Patroni has written the node's `pg_hba.conf`; it does that in its next loop."""
    with tolerated(f"{node} may still use its former pg_hba.conf"):  # Patroni may wait for etcd
        if settings := stack.containers.files.read(node, FILES / PATRONI):
            _await_lines(project, stack, node, json.loads(settings)["postgresql"]["pg_hba"])


def _reload(project: Project, stack: HostStack, node: str, lines: Sequence[str]) -> None:
    """Reload by SIGHUP: a firewall may block Patroni's port. A stopped node reads its settings at its next start."""
    found = stack.containers.inspect(node)
    if not found or found["State"]["Status"] != "running":
        return
    with tolerated(f"{node} may still use its former pg_hba.conf"):
        stack.containers.execute(node, "sh", "-c", "kill -HUP 1")
        _await_lines(project, stack, node, lines)


def _await_lines(project: Project, stack: HostStack, node: str, lines: Sequence[str]) -> None:
    path = PurePosixPath(image_layout(project.spec.postgres).data) / "pg_hba.conf"

    def is_written() -> bool:
        rules = stack.containers.files.read(node, path)
        return rules is None or all(line.encode() in rules for line in lines)

    wait_until(is_written, deadline=_RELOAD_SECONDS, pause=0.2, waiting_for=f"{node} to read its settings")
