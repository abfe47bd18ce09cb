"""Switchover: move the primary role to a standby, and back if that fails."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import cached_property, partial

from haop.clients.postgres import replication
from haop.core.engines import work
from haop.core.engines.base import REJOIN_SECONDS, EventCallback, Switch, ignore_event
from haop.core.engines.nodes import choose
from haop.core.engines.streaming import promotions, recovery, sync_standbys
from haop.core.engines.streaming.following import await_streaming
from haop.core.engines.streaming.members import Members
from haop.core.engines.streaming.rejoin import rejoin
from haop.core.engines.streaming.shutdown import shutdown_checkpoint, stopped
from haop.core.project import claims, guard_hold, intent
from haop.core.project.audit import audited
from haop.errors import HaopError, PrimaryChanged, Refused
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.model.status import ClusterStatus, Reachable
from haop.system.progress import Progress
from haop.system.waiting import wait_until

# The primary stops once the standby lags by at most this much: clients wait while the rest is replayed.
MAX_LAG_BYTES = 16 * 2**20
CATCH_UP_SECONDS = 60.0
_STOP_SECONDS = 30
_LAST_BYTES_SECONDS = 10.0


class Switchover:
    """One switchover. If it fails before the standby is promoted, the old primary is reinstated."""

    def __init__(self, members: Members, to: str | None, *, is_restart: bool = False) -> None:
        """Prepare a switchover to `to`, or to the best standby.

        With `is_restart` the old primary starts with the current `haop.toml`; else nothing is applied.
        """
        self._is_restart = is_restart
        self._members = members
        self._runtime = members.runtime
        self._to = to
        self._on_event: EventCallback = ignore_event
        self._stopping = self._dead = self._promoting = False

    @cached_property
    def plan(self) -> Switch:
        return choose(self._members.observe(), self._to)

    def run(self, progress: Progress, note: EventCallback) -> tuple[str, ...]:
        """Switch over, and make the old primary a standby. Returns a sentence for each standby not streaming yet.

        Raises:
            Refused: the standby does not catch up, or a client's transaction is in the way.
            HaopError: the standby was not promoted; the message and the hint say which node is primary now.
        """
        self._on_event = note
        with (
            self._members.sessions.reusing(),
            audited(self._members.project, "switchover", node=self.plan.new) as outcome,
        ):
            outcome.detail = str(self.plan)
            return self._run(progress, note)

    def _run(self, progress: Progress, note: EventCallback) -> tuple[str, ...]:
        members, project = self._members, self._members.project
        with progress.step(f"checkpoint; {self.plan.new} catches up"), ThreadPoolExecutor(1, "services") as pool:
            pool.submit(members.services)  # its first call is slow; an error recurs where the result is needed
            try:
                self.catch_up()
            except HaopError as error:
                raise _refusal(error) from error
        with ExitStack() as claimed:
            with guard_hold.hold(project):
                claimed.enter_context(claims.claim(project, [self.plan.old]))
                if not (outer_intent := intent.read(project)):  # a drill's record also says how to repair this
                    intent.begin(project, "switchover", self.plan.old)
                with progress.step(f"stop {self.plan.old}, promote {self.plan.new}"):
                    try:
                        self.hand_over()
                    except BaseException:
                        if not outer_intent and members.observe().primary:
                            intent.clear(project)
                        raise
            held_standbys = self._restore_standbys(progress, note)
        if not outer_intent:
            intent.clear(project)
        return held_standbys

    def _restore_standbys(self, progress: Progress, note: EventCallback) -> tuple[str, ...]:
        members = self._members
        with progress.step(f"{self.plan.old} follows {self.plan.new}"):
            if self._is_restart:
                self._runtime.create(members.services(), progress.step)
            rejoin(members, self.plan.old, note)
            standbys = frozenset(node.name for node in members.spec.nodes) - {self.plan.new}
            followed = await_streaming(members, standbys, REJOIN_SECONDS)
            sync_standbys.restore(members)
        return followed.held_standbys

    def catch_up(self) -> None:
        """Write a checkpoint, which makes the shutdown quick, and wait until the standby has almost caught up.

        Raises:
            DeadlineExceeded: the standby does not catch up.
        """
        work.checkpoint(self._runtime, self.plan.old, self._members.accounts.admin)
        wait_until(
            self._has_almost_caught_up,
            deadline=CATCH_UP_SECONDS,
            pause=0.05,
            waiting_for=f"{self.plan.new} to catch up with {self.plan.old}",
            hint="replay on the standby may be paused, delayed, or blocked by a long query",
            progress=lambda: work.of_lagging(self._members.observe(), [self.plan.new]),
        )

    def hand_over(self) -> None:
        """Stop the primary, fence it, and promote the standby once it has received all WAL.

        Raises:
            HaopError: the standby was not promoted; the old primary accepts writes again.
        """
        status, data, old = self._members.observe(), self._members.data, self.plan.old
        self._require_same_primary(status)
        try:
            with self._members.connected(self.plan.new) as standby, ExitStack() as cleanup:
                self._note("stopping", old)
                self._stopping = True
                stop = stopped(
                    self._members,
                    old,
                    seconds=_STOP_SECONDS,
                    may_kill=partial(replication.has_received, standby),
                    is_dead=self._fence_if_dead,
                )
                killed = cleanup.enter_context(stop)
                self._note("killed: archiving did not end" if killed else "stopped", old)
                fence = cleanup.enter_context(ThreadPoolExecutor(1, "fence")).submit(data.fence, old)
                last = self._last_record()
                wait_until(
                    lambda: replication.has_received(standby, last),
                    deadline=_LAST_BYTES_SECONDS,
                    pause=0.002,
                    waiting_for=f"{self.plan.new} to receive the end of {old}'s WAL at {last}",
                )
                promotions.await_fence(data, old, fence, self._note, dead=self._dead)
                self._require_end_at(last)
                self._members.promote(standby, status, self.plan.new, self._note)
                stopping = cleanup.pop_all()
        except HaopError as error:
            if not self._stopping:
                raise _refusal(error) from error
            raise HaopError(f"switchover to {self.plan.new} failed: {error.message}", hint=self._roll_back()) from error
        except BaseException:
            if self._stopping:
                self._roll_back()
            raise
        with stopping:  # Docker needs some tenths of a second more; synchronous commits wait for the other standbys
            self._members.repoint_standbys(status, self.plan.new, self._note)
            if self._is_restart:
                self._runtime.prepare_create()

    def _fence_if_dead(self) -> bool:
        self._dead = self._members.data.fence_dead(self.plan.old)
        return self._dead

    def _note(self, event: str, node: str) -> None:
        self._promoting = self._promoting or event == "promoting"
        self._on_event(event, node)

    def _has_almost_caught_up(self) -> bool:
        status = self._members.observe()
        self._require_same_primary(status)
        node = status.node(self.plan.new)
        if not isinstance(node, Reachable):
            raise HaopError(f"{self.plan.new} does not answer: {node.reason}", hint="haop status")
        lag = status.lag_bytes(node)
        return status.streams(self.plan.new) and lag is not None and lag <= MAX_LAG_BYTES

    def _require_same_primary(self, status: ClusterStatus) -> None:
        if status.primary and status.primary.name != self.plan.old:
            raise PrimaryChanged(status.primary.name)

    def _require_end_at(self, last: Lsn) -> None:
        """Check that the fenced primary has written no WAL since it stopped: it may have been started again."""
        if self._last_record() != last:
            raise HaopError(f"{self.plan.old} was started again before it was fenced")

    def _last_record(self) -> Lsn:
        """Return the position of the shutdown checkpoint, the primary's last WAL record."""
        if (last := shutdown_checkpoint(self._members, self.plan.old)) is None:
            raise HaopError(
                f"{self.plan.old} did not stop cleanly, and was killed after {_STOP_SECONDS} s without progress"
            )
        return last

    def _roll_back(self) -> str:
        """Reinstate the old primary, unless the standby was promoted. Returns the hint: which node is primary now."""
        try:
            primary = self._restore_primary()
        except HaopError as error:
            return Hint(f"{self.plan.old} could not be made primary again: {error.message}; haop up", "up")
        self._note("is primary", primary)
        return Hint(f"{primary} is primary, no writes are lost; start the other nodes: haop up", "up")

    def _restore_primary(self) -> str:
        if self._runtime.state(self.plan.old).state is not State.STOPPED:
            self._members.data.fence(self.plan.old)  # its shutdown is stuck: kill it
        if self._promoting:
            return recovery.settle(self._members, self.plan.new)
        recovery.reinstate(self._members, self.plan.old)
        return self.plan.old


def _refusal(error: HaopError) -> Refused:
    """Return the refusal for an error that came before the primary was asked to stop."""
    return Refused(
        f"switchover not started: {error.message}",
        hint=Hint(f"nothing was changed; {error.hint or 'haop status'}", includes=[error.hint]),
    )
