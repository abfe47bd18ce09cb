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

from haop.errors import HaopError, Refused
from haop.file_sync import sync_status
from haop.follow import roles, running_promotion, stored
from haop.follow.application import running_services
from haop.follow.config import SETTINGS
from haop.follow.servers import Node, Servers
from haop.model import settings as session
from haop.model.application_report import FilesReport, FileSyncStatus
from haop.model.authentication import ADMIN, ADMIN_KEY
from haop.model.service import Endpoint
from haop.model.versions import POSTGRES_VERSIONS
from haop.peer import channel
from haop.postgres.connection import Login
from haop.project import planned_work
from haop.state.core import pairing
from haop.state.core.pairing import BASE_FILES, BOOT_SECONDS, CONTACT, PEER_FILES, Contact, Pairing, Report, Stage
from haop.state.record import converted

_LOG = logging.getLogger("haop.follow")
INTERVAL_SECONDS = 2.0


class Exchange:
    """Its methods block, and may run in several threads."""

    def __init__(self, records: Path, secrets: Path, peer: Endpoint | None, first: Pairing) -> None:
        self._records, self._secrets, self._peer = records, secrets, peer
        self._servers, self._lag, self._lock = Servers(), roles.Lag(), threading.Lock()
        self._started_at, self._met_at, self._observed_at = time.monotonic(), -1e9, -1e9
        before, own = pairing.contact(records), Report(stage=first.stage, term=first.term)
        self._known = before or Contact(at=0, peer=first.peer, own=own, seen_at=time.time())
        self._node: Node | None = None
        self._copied = self._known.own.files.state if self._known.own.files else None

    @property
    def role(self) -> str:
        """What a node may start as; see templates/node/follower.sh."""
        own = self.own()
        if own.stage is Stage.FOLLOWER:
            return "follower"
        if not own.stage.claims_writes:
            return "fenced"
        has_waited = self._met_at >= self._started_at or time.monotonic() - self._started_at > BOOT_SECONDS
        return "source" if has_waited or own.is_ended or running_promotion.exists(self._records) else "undecided"

    def own(self) -> Pairing:
        if not (found := pairing.read(self._records)):
            raise Refused("the relation has ended")
        return found

    def observe(self) -> Node | None:
        """The primary, or the node of a follower."""
        settings = self._settings()
        login = Login(
            user=settings["user"],
            password=settings["password"],
            ca=self._secrets / "ca.crt",
            session=session.superuser_settings(POSTGRES_VERSIONS[0]),
        )
        self._node = self._servers.observe(settings["nodes"], partial(self._logins, login), self.own())
        self._observed_at = time.monotonic()
        return self._node

    def take_turn(self) -> None:
        """Begin an exchange, unless the other machine has just done that. The follower's turn comes first."""
        own = self.own()
        patience = 0 if own.stage is Stage.FOLLOWER else 2 * INTERVAL_SECONDS
        if time.monotonic() - self._observed_at > INTERVAL_SECONDS * 1.5 or not patience:
            self.observe()
        if own.peer_certificate and time.monotonic() - self._met_at > patience:
            try:
                message = self._message()
                self._receive(channel.ask(self._records, self._peer, {"ask": "exchange", **message}))
                self._close_if_told(message)
            except (HaopError, KeyError, ValueError) as error:
                if str(error) != self._known.problem:
                    _LOG.info("no contact with %s: %s", own.peer, error)
                self._note(problem=str(error))

    def answer(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """The other half of an exchange. The roles are settled first: a node that hangs must not delay a fence."""
        self._receive(request)
        self.observe()
        self._note()
        self._close_if_told(message := self._message())
        return message

    def publish(self) -> None:
        """Write what commands and the guard read."""
        with suppress(OSError), self._lock:  # a full disk must not end the stream
            now = replace(self._known, at=time.time(), own=self._report(), is_decided=self.role != "undecided")
            if now.theirs and "copy_container" not in self._settings():
                now = replace(now, theirs=replace(now.theirs, files=None))
            CONTACT.write(self._records, replace(now, peer=self.own().peer))

    def _logins(self, applied: Login) -> list[Login]:
        """A follower's node has the password that it has last replayed."""
        if not self.own().stage.has_one_node:
            return [applied]
        key = ADMIN_KEY if applied.user == ADMIN else "POSTGRES_PASSWORD"
        newest = stored.variables(self._records, PEER_FILES).get(key, applied.password)
        passwords = (newest, applied.password, *stored.earlier_passwords(self._records).get(key, ()))
        return [replace(applied, password=each) for each in dict.fromkeys(passwords)]

    def _settings(self) -> dict[str, Any]:
        return dict(json.loads((self._secrets / SETTINGS).read_bytes()))

    def _report(self) -> Report:
        own, node = self.own(), self._node
        return Report(
            stage=own.stage,
            term=own.term,
            is_ended=own.is_ended,
            is_lossless=own.is_lossless,
            position=node.position if node else None,
            cloned=node.cloned if node else None,
            configuration=stored.digest(self._settings()["files"]),
            known_configuration=stored.digest(stored.read(self._records, PEER_FILES)),
            work=planned_work.noted(self._records),
            divergence=own.divergence,
            proved_at=own.proved_at,
            files=self._files_report(own),
            services=running_services.own(self._records, own.term),
        )

    def _files_report(self, own: Pairing) -> FilesReport | None:
        """A copy that never starts writes no state. It counts as begun when this link has first missed it."""
        container = self._settings().get("copy_container")
        if not container or own.stage is not Stage.FOLLOWER:
            self._copied = None
            return None
        state = sync_status.of_term(self._records, own.term) or self._copied
        if not state or state.term != own.term:
            state = FileSyncStatus(term=own.term, since=time.time())
        self._copied = state
        return FilesReport(state=state, container=container, at=time.time())

    def _message(self) -> dict[str, Any]:
        report, theirs = self._report(), self._known.theirs
        is_known = theirs and theirs.known_configuration == report.configuration
        return {"report": asdict(report), "files": None if is_known else self._settings()["files"]}

    def _receive(self, message: Mapping[str, Any]) -> None:
        theirs, before = converted(message["report"], Report), self.own()
        own = pairing.update(self._records, lambda each: roles.after_contact(each, theirs))
        if own.stage is not before.stage:
            _LOG.warning("%s was promoted: this cluster no longer takes writes", own.peer)
            self.observe()
        self._met_at = time.monotonic()
        with suppress(OSError), self._lock:
            if message["files"]:
                if own.stage is Stage.FOLLOWER:
                    stored.note_earlier_passwords(self._records, PEER_FILES, message["files"])
                stored.write(self._records, PEER_FILES, message["files"])
            if own.stage is Stage.FOLLOWER and theirs.services:
                running_services.receive(self._records, theirs.services)
            if (own.stage, theirs.stage) == (Stage.SOURCE, Stage.FOLLOWER):  # for the day on which it follows that one
                stored.write(self._records, BASE_FILES, stored.read(self._records, PEER_FILES))
        self._note(theirs=theirs, seen_at=time.time(), problem=None)
        self.publish()

    def _note(self, **facts: Any) -> None:
        with self._lock:
            known, node = replace(self._known, **facts), self._node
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
            self._known = replace(known, lag_bytes=lag_bytes, lag_seconds=lag_seconds, last_commit=last_commit)

    def _close_if_told(self, message: Mapping[str, Any]) -> None:
        if message["report"]["is_ended"]:
            pairing.update(self._records, lambda each: replace(each, peer_certificate=""))
