"""`haop restore`: the whole cluster as it was, from its backups. The data of today are kept."""

import shlex
from contextlib import suppress
from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING

from haop.clock import SYSTEM_CLOCK
from haop.control import guard_hold
from haop.control.audit import audited
from haop.engines.base import Restorable
from haop.errors import HaopError, NoPrimary, Refused
from haop.model import backups
from haop.model.backups import Choice, Target
from haop.model.endpoint import Endpoint
from haop.model.service import State
from haop.operations import render, repository_folder, status, up
from haop.operations.backup import Store, explained, recovered
from haop.operations.cluster import Cluster
from haop.postgres import replication
from haop.postgres.connection import connected
from haop.progress import Progress
from haop.runtimes.data import KeepsData
from haop.sidecars.backup import Archive
from haop.sidecars.offsite import Offsite

if TYPE_CHECKING:
    from datetime import datetime


@dataclass(frozen=True, slots=True)
class Plan:
    """What a restore will do."""

    choice: Choice
    node: str  # the primary with the restored data

    def __str__(self) -> str:
        return (
            f"restore {self.choice.summary}, from backup {self.choice.backup.id}, on {self.node}, and clone the other "
            "nodes again; what was written since then is no longer in the database"
        )


def plan(cluster: Cluster, target: Target) -> Plan:
    """Choose the backup and the node; changes nothing.

    Raises:
        Refused: there are no backups, or the target cannot be reached with them.
        NoPrimary: there is no primary.
    """
    store = Store.of(cluster)
    _require_hosts(cluster)
    cluster.check_image()
    if not (primary := cluster.engine.observe().primary):
        hint = "haop up, or haop failover; if all data are lost: haop down --volumes, then haop up --from-backup"
        raise NoPrimary("no primary whose data could be replaced", hint=hint)
    return Plan(backups.choose(store.read(), target), _home(cluster, primary.name))


def _require_hosts(cluster: Cluster) -> None:
    """Refuse while the state of a node is unknown: it could go on with its old data."""
    for node in cluster.project.spec.nodes:
        if (found := cluster.runtime.state(node.name)).state is State.UNKNOWN:
            hint = "if it is gone for good, remove its node from haop.toml, then: haop up --prune"
            raise Refused(f"the state of {node.name} is unknown: {found.remark}", hint=hint)


def _home(cluster: Cluster, primary: str) -> str:
    """The node that begins with the restored data: the primary, or over several hosts one where the backups are.

    Raises:
        Refused: there is none.
    """
    spec = cluster.project.spec
    if not spec.places:
        return primary
    host = spec.host_of(Archive.name)
    if not (here := [node.name for node in spec.nodes if node.host == host]):
        hint = "copy their folder to a host with a node, and name it in haop.toml: backup.host; then haop up"
        raise Refused(f"the backups are on {host}, which has no node that could begin with them", hint=hint)
    return primary if primary in here else here[0]


class Restoring:
    """One restore of the whole cluster."""

    def __init__(self, cluster: Cluster, plan: Plan) -> None:
        self._cluster = cluster
        self._plan = plan
        self._begun: datetime | None = None  # the replacement of the data
        self._placed = False
        self._old: tuple[str, str] | None = None

    def run(self, progress: Progress, consent: up.Consent) -> status.Assessment:
        """Recover the data beside those of today, while the cluster works. Then replace them, and start the cluster.

        Raises:
            HaopError: the recovery failed, and nothing was changed; or `haop up` has to complete the start.
        """
        cluster, plan = self._cluster, self._plan
        store = Store.of(cluster)
        with audited(cluster.project, "restore", node=plan.node) as outcome:
            outcome.detail = plan.choice.summary
            _recover(store, plan, progress)
            with guard_hold.hold(cluster.project, "restore"):
                primary = cluster.engine.observe().primary
                if not primary or _home(cluster, primary.name) != plan.node:
                    hint = "repeat the command once there is a primary: haop status"
                    raise HaopError("another node is the primary now; nothing was changed", hint=hint)
                _require_hosts(cluster)
                # First: from then on a time after the target is one of the abandoned history.
                store.run("undone", f"{plan.choice.moment.timestamp():.6f}")
                _end_history(cluster, primary.endpoint)
                with progress.step("stop all nodes; their data are kept until the new ones are complete"):
                    self._begun = SYSTEM_CLOCK.now()
                    self._old = _engine(cluster).begin_again(plan.node, primary.name)
                    self._placed = True
                return up.up(cluster, progress, consent)

    @property
    def interrupted(self) -> str:
        """What an operator has to know who has pressed Ctrl-C."""
        if self._begun is None:
            return "nothing was changed"
        runtime = self._cluster.runtime
        replacing = not isinstance(runtime, KeepsData) or runtime.data.replacing(self._plan.node)
        if not (self._placed or replacing):
            return "the cluster still has its data; to start the nodes again: haop up"
        return "the restored data are in place; to start the cluster with them: haop up"

    @property
    def old_data(self) -> str | None:
        """Where the data of before are, and how to delete them."""
        if not (found := self._old or self._told()):
            return None
        (node, folder), spec = found, self._cluster.project.spec
        inside = f"docker exec {spec.name}-{node}-1 " if spec.in_containers else ""
        where = f"on host {spec.host_of(node)}: " if spec.places else ""
        return f"the data of before are kept; when nobody misses anything: {where}{inside}rm -rf {shlex.quote(folder)}"

    def _told(self) -> tuple[str, str] | None:
        """What the node has said of them when it started."""
        lines = self._cluster.runtime.logs([self._plan.node], newest_first=True)
        since = takewhile(lambda line: self._begun is not None and line.at >= self._begun, lines)
        said = (line.message.partition("those of before are in ")[2] for line in since if line.is_decision)
        return next(((self._plan.node, folder) for folder in said if folder), None)


def begin(cluster: Cluster, progress: Progress) -> None:
    """Give a cluster that has lost all its data the latest state of the backups; `haop up` then starts it.

    Raises:
        Refused: a node has data, or there is no backup.
    """
    spec, runtime = cluster.project.spec, cluster.runtime
    _require_hosts(cluster)
    cluster.check_image()
    if left := [node.name for node in spec.nodes if runtime.state(node.name).state is not State.ABSENT]:
        hint = "to restore a cluster that has data: haop restore"
        raise Refused(f"{' and '.join(left)} already {'have' if len(left) > 1 else 'has'} data", hint=hint)
    repository_folder.check(cluster, restoring=True)
    store = Store.of(cluster, running=False)
    render.write(cluster.project, cluster.stack())
    services = cluster.services()
    runtime.create(services, progress.step)
    if offsite := services.get(Offsite.name):
        with progress.step("fetch the newest backup from the other store"), explained():
            runtime.start(offsite)
            store.runtime.run_script(offsite, "fetch")
    runtime.start(store.service)
    chosen = Plan(backups.choose(store.read(), Target()), _home(cluster, spec.nodes[0].name))
    with audited(cluster.project, "restore", node=chosen.node) as outcome:
        outcome.detail = chosen.choice.summary
        _recover(store, chosen, progress)
        _engine(cluster).begin_again(chosen.node, chosen.node)


def _recover(store: Store, plan: Plan, progress: Progress) -> None:
    with progress.step(f"recover {plan.choice.summary}") as say, explained():
        for _ in recovered(store, plan.choice, say, node=plan.node):
            pass


def _end_history(cluster: Cluster, primary: Endpoint) -> None:
    """Write one more record: a later restore can then reach every moment before this one."""
    with suppress(HaopError), connected(primary, cluster.accounts.admin) as link:
        link.execute("SET synchronous_commit = local")
        replication.write_token(link, "haop restore")


def _engine(cluster: Cluster) -> Restorable:
    if not isinstance(cluster.engine, Restorable):
        raise Refused("this engine cannot begin with restored data", hint="restore a table: haop restore --table")
    return cluster.engine
