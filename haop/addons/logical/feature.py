"""The hooks of logical replication, and the guard's thread for the slot sync."""

import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace

from haop.addons.logical import findings
from haop.addons.logical.watcher import slot_sync_settings
from haop.agent.slots import INTERVAL_SECONDS, Server, SlotSync, next_record, only_primary
from haop.clients.postgres.connection import connected, query
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.engines.base import EventCallback, Promotion, Switch
from haop.core.project import Project, peek
from haop.core.project.audit import record
from haop.core.state.records import replacement
from haop.errors import BadConfiguration, DeadlineExceeded, HaopError, Refused
from haop.migration.readers import layouts
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.status import ClusterStatus
from haop.system.progress import Progress
from haop.system.waiting import wait_until

# Consumers reconnect after 5 s and confirm every 10 s, and a copy needs up to two confirmations.
_COPY_SECONDS = 45.0
# PostgreSQL does not start with a logical slot and a lower wal_level. That of ALTER SYSTEM stays in effect.
_SLOTS_THAT_NEED_THE_KEY = """
SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT EXISTS (
    SELECT FROM pg_file_settings WHERE name = 'wal_level' AND sourcefile LIKE '%/postgresql.auto.conf')
"""


def slot_sync(cluster: Cluster) -> closing[SlotSync]:
    spec, admin = cluster.project.spec, cluster.accounts.admin
    return closing(SlotSync(slot_sync_settings(spec, cluster.secrets, admin, cluster.runtime.endpoint)))


def sync_slots_until(cluster: Cluster, until: threading.Event) -> None:
    """Synchronize the slots until the event is set.

    The sync goes on while a command runs: a consumer must not wait for a standby that the command stops.
    """
    with slot_sync(cluster) as slots:
        while not until.wait(INTERVAL_SECONDS):
            slots.sync()


def _sync_once(cluster: Cluster) -> None:
    """Synchronize the slots once: for a cluster without a guard, and so that a command's result shows the new state."""
    if cluster.project.spec.logical:
        with slot_sync(cluster) as slots:
            slots.sync(record_now=True)


def _was_logical(project: Project) -> bool:
    """Return whether the cluster was last started with logical replication."""
    with suppress(BadConfiguration):
        if (running := peek(project.root)) and running.is_applied and running.spec.logical:
            return True
    return layouts.has_rendered_logical(project.root)


class LogicalFeature(Feature):
    def before_up(self, cluster: Cluster) -> None:
        """Refuse to turn logical replication off while there are slots."""
        if cluster.project.spec.logical or not _was_logical(cluster.project):
            return
        for node in cluster.engine.observe().reachable:
            with connected(node.endpoint, cluster.accounts.admin) as connection:
                names = [name for (name,) in connection.execute(_SLOTS_THAT_NEED_THE_KEY)]
            if names:
                raise Refused(
                    f'{node.name} has logical slots, and would not start without wal_level = "logical": '
                    + ", ".join(names),
                    hint="set it under [postgres.parameters] in haop.toml; or drop them on the primary, "
                    f"and wait until the standbys have done so: SELECT pg_drop_replication_slot('{names[0]}')",
                )

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        if cluster.project.spec.logical and (primary := cluster.engine.observe().primary):
            with connected(primary.endpoint, cluster.accounts.admin) as connection:
                connection.execute(query("addons/logical/consumer_timeout"))
        _sync_once(cluster)

    def after_failover(self, cluster: Cluster, promotion: Promotion) -> None:
        _sync_once(cluster)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        spec = cluster.project.spec
        if (replaced := replacement.read(cluster.project)) and replaced.subscriptions:
            from haop.core.operations import post_restore  # noqa: PLC0415 - it imports jinja2, which would slow down every command

            names = [name for name in post_restore.disabled_subscriptions(cluster) if name in replaced.subscriptions]
            yield from findings.disabled(names, replaced.command)
        if not spec.logical or not status.primary:
            return
        with slot_sync(cluster) as slots:
            servers = slots.observe([node.name for node in status.reachable])
        if not (primary := only_primary(servers)):
            raise HaopError(f"{status.primary.name} did not list its logical slots")
        yield from findings.losses(primary)
        yield from findings.waiting(spec, primary)
        yield from findings.left_behind(spec, primary, [each for each in servers.values() if each.standby])

    def switchover_warnings(self, cluster: Cluster, switch: Switch) -> Iterator[Finding]:
        """Yield a finding for the logical slots that the switchover would leave behind.

        Slots may exist without the key in haop.toml: `wal_level` may come from ALTER SYSTEM.
        """
        spec = cluster.project.spec
        with suppress(HaopError), cluster.connected(switch.old) as session:  # only a shortcut, which spares two logins
            if not session.execute("SELECT FROM pg_replication_slots WHERE slot_type = 'logical'").rowcount:
                return
        with slot_sync(cluster) as slots:
            servers = slots.observe([switch.old, switch.new])
        if not (primary := servers.get(switch.old)):
            return
        for finding in findings.left_behind(spec, primary, [servers.get(switch.new, Server(name=switch.new))]):
            if spec.logical and primary.waits_for is not None:
                hint = Hint(
                    f"the switchover waits up to {_COPY_SECONDS:g} s for the copy, unless --force; {finding.hint}",
                    includes=[finding.hint],
                )
                yield replace(finding, hint=hint)
            else:
                yield replace(finding, severity=Severity.WARNING)

    def before_switchover(self, cluster: Cluster, new: str | None, progress: Progress, *, force: bool) -> None:
        """Wait until the standby has a copy of each slot, if its version can have one."""
        if not cluster.project.spec.logical:
            return
        with slot_sync(cluster) as slots:

            def candidates() -> tuple[Server | None, list[Server]]:
                servers = slots.sync(record_now=True)
                return only_primary(servers), [s for s in servers.values() if s.standby and new in {None, s.name}]

            def missing() -> list[str]:
                primary, standbys = candidates()
                return findings.without_copy(primary, standbys) if primary and primary.waits_for is not None else []

            if (names := missing()) and not force:
                with progress.step(f"copy the logical slots {', '.join(names)}"):
                    try:
                        wait_until(lambda: not missing(), deadline=_COPY_SECONDS, pause=1.0, waiting_for="the copies")
                    except DeadlineExceeded as error:
                        raise Refused(
                            f"switchover not started: the logical slots {', '.join(missing())} would be lost",
                            hint=Hint(
                                "see why: haop status; to leave them behind: haop switchover --force", "switchover"
                            ),
                        ) from error
            primary, standbys = candidates()
            if primary and primary.slots:
                for standby in standbys:
                    slots.wake(standby.name)  # a copy that is behind makes the consumer get changes twice

    @contextmanager
    def around_planned_stop(
        self, cluster: Cluster, note: EventCallback, *, force: bool, cancellable: bool
    ) -> Iterator[EventCallback]:
        """Disconnect the consumers: a shutdown would wait until each has confirmed everything, and some never do."""

        def disconnecting(event: str, node: str) -> None:
            note(event, node)
            if event == "stopping":
                with slot_sync(cluster) as slots:
                    slots.disconnect_consumers(node)

        yield disconnecting if cluster.project.spec.logical else note
        _sync_once(cluster)

    def acknowledge(self, project: Project) -> list[str]:
        """Clear the records of lost slots and subscription positions, and return a description of each loss."""
        lost = [*(self._forget_slots(project) if project.spec.logical else ())]
        if (replaced := replacement.read(project)) and replaced.subscriptions:
            replacement.write(project, replace(replaced, subscriptions=()))
            lost += [f"the position of the subscription {name}" for name in replaced.subscriptions]
        if lost:
            record(project, "acknowledge", f"lost: {'; '.join(lost)}")
        return lost

    def _forget_slots(self, project: Project) -> list[str]:
        with slot_sync(Cluster.of(project)) as slots:
            primary = only_primary(slots.observe())
            if not primary or not (known := next_record(primary)).lost:
                return []
            if not slots.write(primary.name, replace(known, lost={})):
                raise HaopError(f"{primary.name} did not store the acknowledgement", hint="haop status")
        return [f"the logical slot {name}, which {what}" for name, what in known.lost.items()]


FEATURE = LogicalFeature()
