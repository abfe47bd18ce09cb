"""The reports that the two links exchange every few seconds, and what this machine concludes from them."""

import json
import logging
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

from haop.clients.postgres.connection import Login
from haop.core.project import planned_work
from haop.core.state.record import converted
from haop.core.state.records import pairing
from haop.core.state.records.pairing import (
    BASE_FILES,
    BOOT_SECONDS,
    CONTACT,
    PEER_FILES,
    Contact,
    Pairing,
    Report,
    Stage,
)
from haop.errors import HaopError, Refused
from haop.model.application_report import FilesReport, FileSyncStatus
from haop.model.authentication import ADMIN, ADMIN_KEY
from haop.model.service import Endpoint
from haop.model.settings import superuser_settings
from haop.model.versions import POSTGRES_VERSIONS
from haop.steps.file_sync import sync_status
from haop.steps.follow import peer_files, roles, running_promotion
from haop.steps.follow.application import running_services
from haop.steps.follow.config import SETTINGS
from haop.steps.follow.servers import Node, NodeSessions
from haop.steps.peer import channel

_LOG = logging.getLogger("haop.follow")
INTERVAL_SECONDS = 2.0


class Exchange:
    """Exchanges reports with the other machine's link, and records the peer's state.

    Its methods block, and may run in several threads.
    """

    def __init__(self, records: Path, secrets: Path, peer: Endpoint | None, first: Pairing) -> None:
        self._records, self._secrets, self._peer = records, secrets, peer
        self._servers, self._lag, self._lock = NodeSessions(), roles.Lag(), threading.Lock()
        self._started_at, self._exchanged_at, self._observed_at = time.monotonic(), -1e9, -1e9
        before, report = pairing.read_contact(records), Report(stage=first.stage, term=first.term)
        self._contact = before or Contact(at=0, peer=first.peer, own=report, seen_at=time.time())
        self._node: Node | None = None
        self._sync_status = self._contact.own.files.state if self._contact.own.files else None

    @property
    def role(self) -> str:
        """The role in which a node may start; see templates/node/follower.sh."""
        paired = self.own()
        if paired.stage is Stage.FOLLOWER:
            return "follower"
        if not paired.stage.claims_writes:
            return "fenced"
        has_waited = self._exchanged_at >= self._started_at or time.monotonic() - self._started_at > BOOT_SECONDS
        return "source" if has_waited or paired.is_ended or running_promotion.exists(self._records) else "undecided"

    def own(self) -> Pairing:
        """Return this machine's record of the pairing; raise `Refused` if there is none."""
        if not (found := pairing.read(self._records)):
            raise Refused("the pairing has ended")
        return found

    def observe(self) -> Node | None:
        """Query this machine's nodes, and return the primary, or a follower's node; None if it does not answer."""
        settings = self._settings()
        login = Login(
            user=settings["user"],
            password=settings["password"],
            ca=self._secrets / "ca.crt",
            session=superuser_settings(POSTGRES_VERSIONS[0]),
        )
        self._node = self._servers.observe(settings["nodes"], partial(self._logins, login), self.own())
        self._observed_at = time.monotonic()
        return self._node

    def take_turn(self) -> None:
        """Exchange status reports with the other machine, if that is due; a failure is recorded, not raised.

        A follower always asks. Any other machine asks only if there has been no recent exchange.
        """
        paired = self.own()
        patience = 0 if paired.stage is Stage.FOLLOWER else 2 * INTERVAL_SECONDS
        if time.monotonic() - self._observed_at > INTERVAL_SECONDS * 1.5 or not patience:
            self.observe()
        if paired.peer_certificate and time.monotonic() - self._exchanged_at > patience:
            try:
                message = self._message()
                self._receive(channel.ask(self._records, self._peer, {"ask": "exchange", **message}))
                self._forget_peer_if_ended(message)
            except (HaopError, KeyError, ValueError) as error:
                if str(error) != self._contact.problem:
                    _LOG.info("no contact with %s: %s", paired.peer, error)
                self._update_contact(problem=str(error))

    def answer(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Process the other machine's report, and return this machine's.

        The roles are settled first: a node that hangs must not delay a fence.
        """
        self._receive(request)
        self.observe()
        self._update_contact()
        self._forget_peer_if_ended(message := self._message())
        return message

    def publish(self) -> None:
        """Write both machines' state to the contact record, which commands and the guard read."""
        with suppress(OSError), self._lock:  # a full disk must not end the stream
            now = replace(self._contact, at=time.time(), own=self._report(), is_decided=self.role != "undecided")
            if now.theirs and "copy_container" not in self._settings():
                now = replace(now, theirs=replace(now.theirs, files=None))
            CONTACT.write(self._records, replace(now, peer=self.own().peer))

    def _logins(self, applied: Login) -> list[Login]:
        """Return the logins to try: a follower's node has the password that it has last replayed."""
        if not self.own().stage.has_one_node:
            return [applied]
        key = ADMIN_KEY if applied.user == ADMIN else "POSTGRES_PASSWORD"
        newest = peer_files.variables(self._records, PEER_FILES).get(key, applied.password)
        passwords = (newest, applied.password, *peer_files.earlier_passwords(self._records).get(key, ()))
        return [replace(applied, password=each) for each in dict.fromkeys(passwords)]

    def _settings(self) -> dict[str, Any]:
        return dict(json.loads((self._secrets / SETTINGS).read_bytes()))

    def _report(self) -> Report:
        paired, node = self.own(), self._node
        return Report(
            stage=paired.stage,
            term=paired.term,
            is_ended=paired.is_ended,
            is_lossless=paired.is_lossless,
            position=node.position if node else None,
            cloned=node.cloned if node else None,
            configuration=peer_files.digest(self._settings()["files"]),
            known_configuration=peer_files.digest(peer_files.read(self._records, PEER_FILES)),
            work=planned_work.read(self._records),
            divergence=paired.divergence,
            proved_at=paired.proved_at,
            files=self._files_report(paired),
            services=running_services.read_own(self._records, paired.term),
        )

    def _files_report(self, paired: Pairing) -> FilesReport | None:
        """Return the report of the file sync; None unless this machine is a follower that syncs files.

        A file sync that never starts writes no status. It counts as begun when this link has first missed it.
        """
        container = self._settings().get("copy_container")
        if not container or paired.stage is not Stage.FOLLOWER:
            self._sync_status = None
            return None
        status = sync_status.read_for_term(self._records, paired.term) or self._sync_status
        if not status or status.term != paired.term:
            status = FileSyncStatus(term=paired.term, since=time.time())
        self._sync_status = status
        return FilesReport(state=status, container=container, at=time.time())

    def _message(self) -> dict[str, Any]:
        report, peer_state = self._report(), self._contact.theirs
        is_known = peer_state and peer_state.known_configuration == report.configuration
        return {"report": asdict(report), "files": None if is_known else self._settings()["files"]}

    def _receive(self, message: Mapping[str, Any]) -> None:
        peer_state, before = converted(message["report"], Report), self.own()
        paired = pairing.update(self._records, lambda each: roles.after_contact(each, peer_state))
        if paired.stage is not before.stage:
            _LOG.warning("%s was promoted: this cluster no longer takes writes", paired.peer)
            self.observe()
        self._exchanged_at = time.monotonic()
        with suppress(OSError), self._lock:
            if message["files"]:
                if paired.stage is Stage.FOLLOWER:
                    peer_files.record_earlier_passwords(self._records, PEER_FILES, message["files"])
                peer_files.write(self._records, PEER_FILES, message["files"])
            if paired.stage is Stage.FOLLOWER and peer_state.services:
                running_services.store_source(self._records, peer_state.services)
            # For the day on which this machine follows the other one.
            if (paired.stage, peer_state.stage) == (Stage.SOURCE, Stage.FOLLOWER):
                peer_files.write(self._records, BASE_FILES, peer_files.read(self._records, PEER_FILES))
        self._update_contact(theirs=peer_state, seen_at=time.time(), problem=None)
        self.publish()

    def _update_contact(self, **facts: Any) -> None:
        with self._lock:
            known, node = replace(self._contact, **facts), self._node
            here, there = node and node.position, known.theirs and known.theirs.position
            follows = self.own().stage is Stage.FOLLOWER
            source, follower = (there, here) if follows else (here, there)
            lag_bytes = lag_seconds = None
            if source and follower and source.system == follower.system and not (follows and known.problem):
                lag_bytes = max(0, source.lsn - follower.lsn)
                lag_seconds = round(self._lag.seconds(source.lsn, follower.lsn, time.monotonic()), 3)
            # A server that has restarted does not know it until it replays the next one.
            last_commit = ((node and node.last_commit) or known.last_commit) if follows else None
            known = replace(
                known, broken_at=None if follower and follower.is_streaming else known.broken_at or time.time()
            )
            self._contact = replace(known, lag_bytes=lag_bytes, lag_seconds=lag_seconds, last_commit=last_commit)

    def _forget_peer_if_ended(self, message: Mapping[str, Any]) -> None:
        if message["report"]["is_ended"]:
            pairing.update(self._records, lambda each: replace(each, peer_certificate=""))
