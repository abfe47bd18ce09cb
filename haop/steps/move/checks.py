"""What a move refuses before it copies anything. `--dry-run` runs the same checks."""

from collections.abc import Sequence
from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.engines.base import Replaceable
from haop.core.project import moved
from haop.errors import NoPrimary, Refused
from haop.model.config.hosts import VOTER
from haop.model.config.spec import slot_of
from haop.model.service import Endpoint
from haop.steps.move import adopted_service, image
from haop.steps.move.stage import Stage, stage_of


def require_possible(old: Cluster, new: Cluster) -> None:
    """Refuse a move that cannot succeed. Changes nothing.

    Once writes have stopped, only a wrong target may keep the move from going on.

    Raises:
        Refused: the new cluster cannot take the old one's place.
        NoPrimary: the old cluster has no primary.
        HostUnreachable: a host of the new cluster does not answer.
    """
    require_destination(old, new.project.root)
    if stage_of(old.project, new.project) in {Stage.STOPPING, Stage.DEPARTED}:
        return
    adopted_service.require_same_folder(old.project)
    require_target(new, old.runtime.endpoint(primary_of(old)))
    if hosts := new.project.spec.hosts:
        for host in hosts.machines:
            new.runtime.containers(f"{VOTER}{host.name}").check_all()  # `check` skips a host that does not answer
        image.require_same_architecture(old, new)
        new.runtime.check(new.settings())


def require_destination(old: Cluster, folder: Path) -> None:
    """Raise `Refused` if `haop move` has already replaced this cluster by a cluster that is not in `folder`."""
    if (departure := moved.departure(old.project)) and Path(departure.to) != folder:
        hint = f"move that one: haop -C {departure.to} move ..."
        raise Refused(f"this cluster has moved to {departure.to}", hint=hint)


def primary_of(cluster: Cluster) -> str:
    """Return the name of the cluster's primary. Raises `NoPrimary`."""
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("the cluster to be moved has no primary", hint=f"haop -C {cluster.project.root} status")
    return primary.name


def require_target(new: Cluster, endpoint: Endpoint) -> None:
    """Raise `Refused` if a move to `new` would leave two primaries, or none.

    That is so if `new` has a primary, is a multi-host cluster with the data of an earlier move, or has containers that
    cannot reach `endpoint` because it is a loopback address.
    """
    root = new.project.root
    if new.engine.observe().primary:
        raise Refused(f"{root} is a running cluster with data of its own", hint="name another folder")
    if new.project.spec.hosts and moved.departure(new.project):
        hint = f"delete them: haop -C {root} down --volumes; then repeat it"
        raise Refused(f"{root} has the data of an earlier move", hint=hint)
    if new.project.spec.deployment.has_service_network and endpoint.host.startswith("127."):
        hint = "give the hosts addresses of their own, or move the data with pg_dump"
        raise Refused(f"the containers of {root} cannot reach {endpoint} of this machine", hint=hint)


def uncopied_slots(old: Cluster) -> Sequence[str]:
    """Return the replication slots that haop did not create, which the new cluster will not have."""
    spec, observed = old.project.spec, old.engine.observe()
    known = {node.slot for node in spec.nodes} | {*map(slot_of, spec.hosts.followers)}
    known |= {*spec.sidecar_slots}
    return [slot.name for slot in observed.primary.server.slots if slot.name not in known] if observed.primary else []


def movable_engine(cluster: Cluster) -> Replaceable:
    """Return the cluster's engine. Raises `Refused` if the engine cannot take part in a move."""
    if not isinstance(cluster.engine, Replaceable):
        raise Refused(f"{cluster.project.root}: its engine cannot be moved", hint="move the data with pg_dump")
    return cluster.engine
