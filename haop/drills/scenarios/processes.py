"""Drills that kill, stop or freeze processes."""

import signal
from contextlib import suppress

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.addons.endpoint.running import Running
from haop.core.cluster import Cluster
from haop.core.project import guard_hold
from haop.drills import queries, workload
from haop.drills.ledger import Source
from haop.drills.scenarios.base import Drill
from haop.drills.stage import Stage
from haop.errors import HaopError
from haop.guard import process
from haop.model.service import State
from haop.system import pids
from haop.system.waiting import wait_until

_STANDBY_DOWN_SECONDS = 1.0

_ENDPOINT = PrimaryEndpoint.name


_RESTART_SECONDS = 10


class Kill(Drill):
    """SIGKILL for every process of the primary."""

    name = "kill"
    does = "kills all processes of the primary (SIGKILL)"
    rehearses = "a crash, an out-of-memory kill, a power cut of one machine"
    expects = "a standby takes over, with all acknowledged writes"
    fails_over = True

    def inject(self, stage: Stage) -> None:
        stage.cluster.runtime.kill(stage.target)


class Stop(Drill):
    """PostgreSQL's fast shutdown."""

    name = "stop"
    does = "shuts the primary down cleanly"
    rehearses = "an update, `systemctl stop`, an operator's mistake"
    expects = "a standby takes over; it has received the last WAL"
    fails_over = True

    def inject(self, stage: Stage) -> None:
        stage.cluster.runtime.stop(stage.target)


class Crash(Drill):
    """Crashes the primary, so that its container exits.

    Docker restarts a container whose main process exits, unless the guard fences it first.
    """

    name = "crash"
    does = "ends the primary's server from within its container; Docker's restart policy restarts it"
    rehearses = "a crash of PostgreSQL itself"
    expects = "one primary: the guard is quicker than Docker; without a guard, the old one is back after some seconds"
    crashes_primary = True

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Return a reason unless the nodes are containers: processes have no restart policy."""
        if cluster.deployment.in_containers:
            return None
        return f"the {cluster.project.spec.runtime} runtime has no restart policy"

    def inject(self, stage: Stage) -> None:
        crash = queries.crash_server if stage.cluster.deployment.has_guard else queries.kill_patroni
        crash(stage.cluster.runtime.endpoint(stage.target), stage.cluster.accounts.admin)

    def react(self, stage: Stage) -> None:
        """Wait for recovery, by Docker's restart or by the guard's failover."""
        stage.restart_stopped_nodes()


class Pause(Drill):
    """Suspends the primary's processes, and resumes them later."""

    name = "pause"
    does = "freezes the primary's processes: connections stay open, and nothing answers"
    rehearses = "a hang: a stalled disk, a swapping machine"
    expects = "a standby takes over once the hang is noticed; the old primary accepts no write when it continues"
    fails_over = True
    hangs = True
    freezes = True

    def inject(self, stage: Stage) -> None:
        stage.cluster.runtime.pause(stage.target)

    def undo(self, stage: Stage) -> None:
        """Resume the node, and wait: an unfenced primary would accept writes at this point."""
        stage.cluster.runtime.resume(stage.target)
        stage.hold(0.5)


class OutOfMemory(Drill):
    """Kills one backend. Since shared memory may be corrupt, PostgreSQL terminates all sessions and recovers."""

    name = "out-of-memory"
    does = "kills one session of the primary (SIGKILL), as the kernel does when memory runs out"
    rehearses = "a query that takes all memory"
    expects = (
        "PostgreSQL ends all sessions and restarts by itself; no standby is promoted before the third time in a minute"
    )
    crashes_primary = True
    witnesses = (Source.OBSERVER,)

    def inject(self, stage: Stage) -> None:
        queries.kill_session(stage.cluster.runtime.endpoint(stage.target), stage.cluster.accounts.admin)


class PowerCut(Drill):
    """SIGKILL for every process of every node."""

    name = "power-cut"
    does = "kills all nodes at once (SIGKILL), then starts them"
    rehearses = "a power cut or a crash of the machine that all nodes run on"
    expects = "one primary is back, the old one or a standby with all of its WAL; no acknowledged write is lost"
    stops_all_nodes = True
    crashes_primary = True

    def inject(self, stage: Stage) -> None:
        """Kill all nodes, the primary first."""
        names = {node.name for node in stage.cluster.project.spec.nodes}
        for name in (stage.target, *sorted(names - {stage.target})):
            stage.cluster.runtime.kill(name)

    def react(self, stage: Stage) -> None:
        stage.restart_stopped_nodes()


class Standby(Drill):
    """SIGKILL for every process of one standby."""

    name = "standby"
    does = "kills all processes of a standby (SIGKILL), then starts it"
    rehearses = "a crash, or an update, of a standby's machine"
    expects = (
        "it is restarted; clients notice nothing, but with durability sync and no other standby writes wait for it"
    )
    on_standby = True

    def inject(self, stage: Stage) -> None:
        stage.cluster.runtime.kill(stage.target)

    def react(self, stage: Stage) -> None:
        """Start the standby, or wait for the guard to: until then commits block if it is the only sync standby."""
        stage.hold(_STANDBY_DOWN_SECONDS)
        stage.restart_stopped_nodes()


class StartedByHand(Drill):
    """An operator's manual restart races with the guard's failover."""

    name = "started-by-hand"
    does = "kills the primary, and starts it again at once, as an operator would"
    rehearses = "`docker start` in a hurry, a restart policy, a second administrator"
    expects = "one primary, old or new; never two, and no write is lost"
    crashes_primary = True

    def inject(self, stage: Stage) -> None:
        stage.cluster.runtime.kill(stage.target)

    def react(self, stage: Stage) -> None:
        """Start the old primary. If it is already fenced, it refuses to start as primary."""
        stage.cluster.runtime.start(stage.cluster.services()[stage.target])
        stage.note("started by hand", stage.target)
        stage.restart_stopped_nodes()


class GuardKilled(Drill):
    """Kills the guard in the middle of a failover, between the fence and the promotion."""

    name = "guard-killed"
    does = "kills the primary, then the guard as soon as it has fenced the primary; starts the guard again after 2 s"
    rehearses = "an out-of-memory kill that takes the guard, too"
    expects = "the next guard completes the failover, and no write is lost"
    fails_over = True
    predictable = False

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        guarded = process.running_guard(cluster.project) and not guard_hold.current_pause(cluster.project)
        return None if guarded else "no guard is running, or it is paused"

    def inject(self, stage: Stage) -> None:
        """Kill the primary. The promotion would follow the fence within milliseconds, so the guard is made to wait."""
        stage.fault_resources.enter_context(guard_hold.hold_promotion(stage.cluster.project))
        stage.cluster.runtime.kill(stage.target)

    def react(self, stage: Stage) -> None:
        """Kill the guard; start another one, as systemd would."""
        runtime, project = stage.cluster.runtime, stage.cluster.project
        guard = process.running_guard(project)
        wait_until(
            lambda: runtime.state(stage.target).fenced, deadline=30, pause=0.001, waiting_for="the guard to fence it"
        )
        if guard:
            pids.send_signal(guard.pid, guard.process, signal.SIGKILL)
            stage.note("guard killed", stage.target)
        stage.fault_resources.close()  # the next guard does not wait
        if not guard or stage.promotion():
            stage.mark_inconclusive("the guard had already promoted a standby when it was killed")
        stage.hold(2)
        self.undo(stage)
        stage.note("guard started again", stage.target)
        stage.await_failover()

    def undo(self, stage: Stage) -> None:
        """Ensure that a guard runs, so that the failover completes."""
        process.ensure(stage.cluster.project)


class EndpointKilled(Drill):
    """Kills the endpoint: all nodes stay healthy, but clients that connect through the endpoint cannot write."""

    name = "endpoint-killed"
    does = "kills the endpoint, through which the clients write"
    rehearses = "a crash of HAProxy, an out-of-memory kill"
    expects = "it is started again; no standby is promoted, and nothing is lost"
    keeps_standbys = True
    through_endpoint = True
    witnesses = (Source.RUNTIME,)

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        spec = cluster.project.spec
        if not spec.endpoint:
            return "this machine has no endpoint"
        is_supervised = spec.hosts or (
            process.running_guard(cluster.project) and not guard_hold.current_pause(cluster.project)
        )
        return None if is_supervised else "no guard is running, or it is paused"

    def inject(self, stage: Stage) -> None:
        """Kill the endpoint, and hold the guard until the runtime has confirmed the kill."""
        if stage.cluster.project.spec.hosts:
            endpoint = _of_clients(stage)
            stage.mark_fault_start()
            with suppress(HaopError):  # that command is killed, too; `evidence` notices a fault without effect
                endpoint.run("crash")
            return
        stage.fault_resources.enter_context(guard_hold.hold(stage.cluster.project, "drill"))
        stage.mark_fault_start()
        stage.cluster.runtime.kill(_ENDPOINT)

    def evidence(self, stage: Stage) -> str | None:
        """Check the state of the endpoint instead of a node."""
        if not stage.cluster.project.spec.hosts:
            return None if stage.cluster.runtime.state(_ENDPOINT).state is State.RUNNING else "has lost its endpoint"
        with suppress(HaopError, ValueError):  # Docker has not started it yet
            if int(_of_clients(stage).run("died")) < _RESTART_SECONDS:
                return "has lost its endpoint"
        return None

    def react(self, stage: Stage) -> None:
        stage.fault_resources.close()
        stage.hold(0.1)  # let responses in flight arrive
        stage.await_writes("the endpoint to be started again")

    def undo(self, stage: Stage) -> None:
        """Start the endpoint, in case the guard has not."""
        if not stage.cluster.project.spec.hosts:
            stage.cluster.runtime.start(stage.cluster.services()[_ENDPOINT])


def _of_clients(stage: Stage) -> Running:
    if not (found := workload.endpoint_over_hosts(stage.cluster, stage.target)):
        raise HaopError("no endpoint is running", hint="haop status")
    return found[0]


DRILLS = (
    Kill(),
    Stop(),
    Crash(),
    Pause(),
    OutOfMemory(),
    PowerCut(),
    Standby(),
    StartedByHand(),
    GuardKilled(),
    EndpointKilled(),
)
