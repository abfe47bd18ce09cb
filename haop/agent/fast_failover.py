"""A thread of the watcher: carries out the decisions of `votes` for the node of this host."""

import json
import logging
import time
from collections.abc import Mapping
from contextlib import suppress
from threading import Event, Thread
from typing import Any, Literal, TypedDict
from urllib.parse import urlsplit

from haop.agent import etcd, fence
from haop.agent.etcd import Entry
from haop.agent.transport import RequestFailed
from haop.agent.votes import CONFIG, LEADER, SYNC, VOTES, Host, Step, Term, View, Vote, decide, may_start

LOG = logging.getLogger("haop")
FAILURES = "fence-failed/"  # followed by the node's name: the last error of nftables, for `haop status`
_MEMBERS = "members/"
_MISSES = 5  # probes in a row: 1.5 s. They are counted, so a stall of this host is not the leader's silence
_IDLE_SECONDS, _BUSY_SECONDS, _WAKE_SECONDS, _CHECK_SECONDS = 1.0, 0.15, 0.3, 30.0
_RESTORE_SECONDS = 0.5


class Settings(TypedDict):
    """The key `fast_failover` of watch.json."""

    node: str
    prefix: str  # of Patroni's keys
    api: str  # the URL of the node's Patroni
    ttl: int  # of the leader key


def view_of(entries: Mapping[str, Entry]) -> View:
    """Interpret Patroni's keys and the votes."""

    def document(name: str) -> Any:
        return json.loads(entries[name].value or "{}") if name in entries else {}

    leader, revision = entries.get(LEADER) or (None, 0)
    config, sync, member = document(CONFIG), document(SYNC), document(f"{_MEMBERS}{leader}")
    is_strict = config.get("synchronous_mode") == "quorum" and config.get("synchronous_mode_strict")
    # Until a new leader has written /sync and its own key, they describe the time before its promotion.
    is_current = sync.get("leader") == leader and member.get("role") == "primary" and member.get("timeline")
    term = None
    if leader and is_strict and is_current and not config.get("pause"):
        server, api = urlsplit(member["conn_url"]), urlsplit(member["api_url"])
        term = Term(leader, revision, member["timeline"], server.hostname, server.port, api.port)
    votes = {name.removeprefix(VOTES): document(name) for name in entries if name.startswith(VOTES)}
    members = {name.removeprefix(_MEMBERS): document(name) for name in entries if name.startswith(_MEMBERS)}
    return View(
        leader=leader,
        revision=revision,
        term=term,
        voters=frozenset(filter(None, (sync.get("sync_standby") or "").split(","))),
        votes={name: Vote(Term(*vote[0]), vote[1]) for name, vote in votes.items() if vote},
        timelines={name: each.get("timeline", 0) for name, each in members.items()},
    )


def await_cut(keys: etcd.Keys, node: str) -> None:
    """Before a node starts: wait until the watcher has restored, or withdrawn, a cut that a reboot has removed."""
    key = VOTES + node
    while True:
        try:
            entries = keys.read(key)
            vote = view_of(entries).votes.get(node)
            if not may_start(vote, fence.boot()):
                LOG.warning("waiting for the watcher of this host to restore its cut from the former primary")
            elif vote or keys.write({key: ""}, [key], entries):  # a vote from before the reboot may be under way
                return
        except RequestFailed as error:
            LOG.warning("waiting for etcd: %s", error)
        time.sleep(_IDLE_SECONDS)


class Probe:
    """Probes the leader of `term` in a thread of its own: requests to etcd may hang at the same time."""

    def __init__(self) -> None:
        self.term: Term | None = None
        self.silent: Term | None = None
        self.fell_silent = Event()

    def run(self) -> None:
        last, misses = None, 0
        while True:
            term, begun = self.term, time.monotonic()
            misses = misses if term == last else 0
            with suppress(OSError):  # no socket: that says nothing about the leader
                misses = 0 if not term or fence.answers(term) else misses + 1
            last, self.silent = term, term if misses >= _MISSES else None
            if misses == _MISSES:
                self.fell_silent.set()
            time.sleep(max(0, begun + fence.PROBE_SECONDS - time.monotonic()))


class Voter:
    """Votes for the node of this host."""

    def __init__(self, settings: Settings, project: str, members: list[str]) -> None:
        self._settings = settings
        self._node = settings["node"]
        self._keys = etcd.Keys(members, settings["prefix"])
        self._patroni = etcd.Session()
        api_port, etcd_port = urlsplit(settings["api"]).port, urlsplit(members[0]).port
        assert api_port
        assert etcd_port
        self._fence = fence.Fence(project, api_port=api_port, etcd_port=etcd_port)
        self._probe = Probe()
        self._boot = fence.boot()
        self._cut: Term | Literal["unknown"] | None = "unknown"
        self._revision, self._seen_at = 0, time.monotonic()  # of the leader key
        self._busy_until = self._check_at = 0.0

    def run(self) -> None:
        """Carry out the voting decisions in an endless loop, and resume after any error."""
        Thread(target=self._probe.run, daemon=True).start()
        Thread(target=self._keep_cut, daemon=True).start()
        while True:
            try:
                if self._step():
                    continue
            except RequestFailed as error:
                LOG.info("fast failover: %s", error)  # `haop status` reports an etcd that does not answer
            except Exception as error:  # noqa: BLE001 - no error may stop the thread
                LOG.warning("fast failover: %s", error)
            is_busy = self._probe.silent or time.monotonic() < self._busy_until
            self._probe.fell_silent.wait(_BUSY_SECONDS if is_busy else _IDLE_SECONDS)
            self._probe.fell_silent.clear()

    def _keep_cut(self) -> None:
        """Restore a cut that a reload of the firewall has removed. It needs no etcd, which may hang at that time."""
        while True:
            try:
                self._fence.restore()
            except fence.FenceError as error:
                LOG.warning("fast failover: nft: %s", error)
                self._check_at = 0  # the next step reports it
                time.sleep(_IDLE_SECONDS)
            time.sleep(_RESTORE_SECONDS)

    def _step(self) -> bool:
        """Read etcd, and act. Returns whether a step was due."""
        entries = self._keys.read(LEADER, SYNC, CONFIG, _MEMBERS, VOTES, FAILURES + self._node)
        view = view_of(entries)
        try:
            if step := decide(view, self._observe(view)):
                self._take(step, entries)
            elif self._cut and time.monotonic() < self._busy_until:
                self._wake_patroni()
            elif time.monotonic() >= self._check_at:
                self._fence.check()
                if (failure := entries.get(FAILURES + self._node)) and failure.value:
                    self._report("")
                self._check_at = time.monotonic() + _CHECK_SECONDS
        except fence.FenceError as error:
            LOG.warning("fast failover: nft: %s", error)
            self._report(str(error))
            self._check_at = 0
            time.sleep(self._settings["ttl"] / 4)
            return False
        return bool(step)

    def _observe(self, view: View) -> Host:
        if view.revision != self._revision:
            self._revision, self._seen_at = view.revision, time.monotonic()
        vote = view.votes.get(self._node)
        term = vote.term if vote else view.term if self._node in view.voters else None
        self._probe.term = term if term and term.revision == view.revision else None
        own, leader = urlsplit(self._settings["api"]).hostname, term and term.address
        self._keys.members = sorted(
            self._keys.members, key=lambda url: (urlsplit(url).hostname != own, urlsplit(url).hostname == leader)
        )
        return Host(
            node=self._node,
            boot=self._boot,
            cut=self._cut,
            silent=bool(term) and self._probe.silent == term,
            settled=time.monotonic() - self._seen_at >= self._settings["ttl"],
        )

    def _take(self, step: Step, entries: Mapping[str, Entry]) -> None:
        key, term = VOTES + self._node, step.term
        if not term:
            if self._keys.write({key: ""}, step.unchanged, entries):
                self._fence.lift()
                if isinstance(self._cut, Term):
                    LOG.warning("this host is no longer cut off from %s", self._cut.leader)
                self._cut, self._busy_until = None, 0
        elif step.kind == "cut":
            if not self._cut:
                self._report("")  # raises if etcd is full: a cut could then be neither used nor lifted
            self._fence.cut(term)
            if self._cut != term:
                LOG.warning("the host of the leader %s is silent: this host is cut off from it", term.leader)
            self._cut, self._busy_until = term, time.monotonic() + self._settings["ttl"]
            self._keys.write({key: json.dumps(Vote(term, self._boot))}, step.unchanged, entries)
        # In this order: a leader that learns the new revision of /sync has learnt that its key is gone.
        elif self._keys.write({LEADER: None, SYNC: entries[SYNC].value}, step.unchanged, entries):
            LOG.warning("every synchronous standby is cut off from the leader %s: its key is deleted", term.leader)

    def _report(self, failure: str) -> None:
        self._keys.write({FAILURES + self._node: failure}, (), {})

    def _wake_patroni(self) -> None:
        """Run Patroni's loop: it may be watching etcd on the silent host, and notices that only at its next request."""
        with suppress(RequestFailed):
            self._patroni.send(self._settings["api"], "/config", {"nothing": None}, _WAKE_SECONDS, "PATCH")
