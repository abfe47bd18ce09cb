"""Stops a source that answers: first its application, then its writes. Its last files and record must arrive."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import repeat
from typing import Any

from haop.core.cluster import Cluster
from haop.core.state.records import pairing
from haop.errors import ConnectionFailed, HaopError
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.steps.file_sync import containers, synced_mounts
from haop.steps.file_sync.findings import promotion_warnings
from haop.steps.follow import follower
from haop.steps.follow.application import lease, reporting
from haop.steps.follow.findings import ACCEPT_LOSS
from haop.steps.follow.promotion_plan import CHECK_SECONDS, PromotionKind, PromotionPlan, ask_peer, describe_missing
from haop.system.dialogue import Operator
from haop.system.waiting import repeat_in_background, wait_until

_STOP_SECONDS = 3600.0


class HandOver:
    def __init__(self, cluster: Cluster, plan: PromotionPlan, operator: Operator) -> None:
        self._cluster, self._plan, self._operator = cluster, plan, operator
        self._peer, self._is_planned = plan.peer, plan.way is PromotionKind.PLANNED
        self._shown_lines = {*plan.lines}

    def run(self, prepare: Callable[[Cluster], None]) -> bool:
        """Stop the source, and return whether the follower's node has the source's last WAL record.

        `prepare` is called once the source's Compose files are here.
        """
        if not self._plan.ends_outage:
            # So that the last sync is short. If it would fail beside a running application, this one does.
            self._sync_files(is_last=not self._plan.stops_application)
            self._require_all_mounts()
            prepare(self._cluster)
        has_primary = self._catch_up()
        if self._plan.stops_application:
            with self._application_stopped():
                self._sync_files(is_last=True)
                return self._stop_writes(has_primary=has_primary)
        is_lossless = self._stop_writes(has_primary=has_primary)
        # The application runs there, but can commit no further upload.
        self._sync_files(is_last=True, has_yielded=True)
        return is_lossless

    def _require_all_mounts(self) -> None:
        """Check again for mounts that are not synced: refuse if the promotion can wait, or else warn.

        A deployment, or its Compose files, may have arrived after the plan.
        """
        paired = pairing.read(self._cluster.project.records)
        assert paired
        reporting.fetch_source_report(self._cluster.project)
        self._warn_if_new(describe_missing(self._cluster.project, paired, can_wait=self._plan.can_wait))

    def _warn_if_new(self, lines: Iterable[str]) -> None:
        for line in lines:
            if line not in self._shown_lines:
                self._shown_lines.add(line)
                self._operator.warn(line)

    def _sync_files(self, *, is_last: bool = False, has_yielded: bool = False) -> None:
        if not synced_mounts.read_if_enabled(self._cluster.project):
            return
        try:
            status = containers.sync_now(self._cluster, self._operator, is_last=is_last)
        except HaopError as error:
            hint = f"{self._peer} keeps the files that are missing here; see there: haop status"
            if self._plan.ends_outage or not self._is_planned:
                self._operator.warn(f"the last files of {self._peer} may be missing here: {error.message}", hint)
                return
            if not has_yielded:
                without_files = f"go on without the last files: {ACCEPT_LOSS}"
                hint = Hint(f"{error.hint or 'repeat the command'}; or {without_files}", includes=[error.hint])
            raise HaopError(error.message, hint=hint) from error
        if is_last:
            self._warn_if_new(promotion_warnings(status))

    def _catch_up(self) -> bool:
        """Request a checkpoint on the source and wait for its replay; return whether the source has a primary."""
        cluster, name = self._cluster, self._cluster.project.spec.nodes[0].name
        with self._operator.step(f"checkpoint on {self._peer}; catch up"):
            answer = self._ask("prepare", _STOP_SECONDS, must_follow=self._is_planned)
            if answer["primary"]:
                self._await_stream(Lsn.parse(answer["lsn"]))
            if answer["primary"] and cluster.engine.observe().streams(name, from_elsewhere=True):
                follower.engine_of(cluster).await_final_record(Lsn.parse(answer["lsn"]))
                cluster.replication.await_replay(Lsn.parse(answer["lsn"]))
        return bool(answer["primary"])

    def _await_stream(self, position: Lsn) -> None:
        """Wait for the node to stream and catch up, unless it streams at `position` already.

        Meanwhile the node may restart for a setting, and refuse haop until it has replayed a password.
        """
        cluster, name = self._cluster, self._cluster.project.spec.nodes[0].name
        found = cluster.engine.observe()
        if found.streams(name, from_elsewhere=True) and found.standbys[0].server.lsn >= position:
            return
        if self._is_planned or found.nodes[0].service.state is State.RUNNING:
            follower.await_contact(cluster.project, follower.is_caught_up_or_stuck)
        if self._is_planned and not cluster.engine.observe().streams(name, from_elsewhere=True):
            raise HaopError(f"{name} does not stream from {self._peer}", hint="see why: haop status")

    @contextmanager
    def _application_stopped(self) -> Iterator[None]:
        """Keep the source's application stopped during the block.

        Unless the source yields meanwhile, it starts the application again.
        """

        def renew() -> None:
            with suppress(HaopError):  # the source refuses to yield if the lease has ended
                self._ask("keep-application-stopped", lease.SECONDS / 4)

        try:
            with self._operator.step(f"stop the application on {self._peer}"):
                self._ask("stop-application")
                wait_until(
                    lambda: self._ask("keep-application-stopped")["is_stopped"],
                    deadline=_STOP_SECONDS,
                    pause=0.2,
                    waiting_for=f"the application on {self._peer} to stop",
                )
            with repeat_in_background(renew, repeat(lease.SECONDS / 5), name="lease"):
                yield
        except BaseException:
            with suppress(HaopError):  # then the lease ends by itself
                if self._ask("release-application", lease.SECONDS / 4)["starts"]:
                    self._operator.announce(f"{self._peer} keeps the writes, and starts its application again")
            raise

    def _stop_writes(self, *, has_primary: bool) -> bool:
        with self._operator.step(f"stop and fence {self._peer}"):
            needs_lease = self._is_planned and self._plan.stops_application
            shutdown = self._ask("yield", _STOP_SECONDS, must_follow=self._is_planned, needs_lease=needs_lease)
            if self._has_last_record(shutdown, wait=self._is_planned or has_primary):
                return True
            if self._is_planned:
                message = f"{self._peer} has stopped, but its last commits may not have arrived"
                hint = f"take the writes back on {self._peer}: haop promote; or go on here: {ACCEPT_LOSS}"
                raise HaopError(message, hint=hint)
        return False

    def _has_last_record(self, shutdown: Mapping[str, Any], *, wait: bool) -> bool:
        """Return whether the node has received the source's shutdown checkpoint.

        A position proves nothing on another timeline.
        """
        standbys = self._cluster.engine.observe().standbys
        if not (shutdown["last"] and standbys):
            return False
        server, last = standbys[0].server, Lsn.parse(shutdown["last"])
        if (server.system_identifier, server.timeline) != (shutdown["system"], shutdown["timeline"]):
            return False
        with suppress(HaopError):  # the caller reports that commits may be missing
            if wait or server.wal_end > last:
                follower.engine_of(self._cluster).await_final_record(last)
                return True
        return False

    def _ask(self, what: str, seconds: float = CHECK_SECONDS, **fields: bool) -> Any:
        try:
            return ask_peer(self._cluster.project, {"ask": what, **fields}, seconds)
        except ConnectionFailed as error:
            raise HaopError(f"{self._peer} has stopped answering: {error}", hint="repeat the command") from error
