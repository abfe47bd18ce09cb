"""Lists and changes the members of etcd (etcd's documentation, "Runtime reconfiguration")."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from haop.errors import ConnectionFailed, DeadlineExceeded
from haop.etcd import client, https
from haop.model.service import Endpoint
from haop.system.waiting import wait_until

_CHANGE_SECONDS = 60.0
PEER = "haop.peer"  # haop's certificate for the peers' port. It names no address: etcd would compare that with haop's


class Member(NamedTuple):
    """A member, as etcd lists it."""

    id: str
    name: str  # empty until it has joined
    url: str  # for its peers
    votes: bool = True  # it is no learner
    started: bool = True  # at least once

    @property
    def joined(self) -> bool:
        """Whether it has been a full member."""
        return self.votes and self.started

    @property
    def endpoint(self) -> Endpoint:
        """Where it answers clients."""
        host, _, port = urlsplit(self.url).netloc.rpartition(":")
        return Endpoint(host, int(port) - 1)


def listed(members: Sequence[Endpoint], tls: Path) -> list[Member]:
    """All members, as the first of these that answers knows them.

    Raises:
        ConnectionFailed: none does.
    """
    return _parsed(client.ask(members, tls, "cluster/member/list", {})["members"])


def listed_for_peers(member: Endpoint, tls: Path) -> list[Member]:
    """The same from a member that has had no majority since it started: it answers only its peers.

    Raises:
        ConnectionFailed: it does not answer.
    """
    answer = https.ask(Endpoint(member.host, member.port + 1), tls, "/members", client=PEER)
    if not isinstance(answer.body, list):
        raise ConnectionFailed(f"etcd on {member}: {answer.body}")
    return _parsed({**each, "ID": each["id"]} for each in answer.body)


def add_learner(members: Sequence[Endpoint], tls: Path, url: str) -> list[Member]:
    """Expect a new member. It has no vote yet, so the majority does not depend on it. Returns all members."""
    return _parsed(_change(members, tls, "add", {"peerURLs": [url], "isLearner": True})["members"])


def promote(members: Sequence[Endpoint], tls: Path, learner: Member) -> None:
    """Give a learner its vote, as soon as it has caught up."""
    _change(members, tls, "promote", {"ID": learner.id})


def remove(members: Sequence[Endpoint], tls: Path, member: Member) -> None:
    """Expel a member. It cannot return with its data."""
    _change(members, tls, "remove", {"ID": member.id}, done="member not found")


def move(members: Sequence[Endpoint], tls: Path, member: Member, url: str) -> None:
    """Change the address at which its peers reach a member."""
    _change(members, tls, "update", {"ID": member.id, "peerURLs": [url]})


def _change(
    members: Sequence[Endpoint], tls: Path, what: str, document: Mapping[str, Any], done: str | None = None
) -> Mapping[str, Any]:
    """Ask until etcd accepts it: it refuses for some seconds after each change, and while it elects a leader.

    Raises:
        DeadlineExceeded: it keeps refusing; with its reason.
    """
    reason = ""

    def accepted() -> Mapping[str, Any] | None:
        nonlocal reason
        try:
            return client.ask(members, tls, f"cluster/member/{what}", document)
        except ConnectionFailed as error:
            reason = error.message
            return {"done": True} if done and done in reason else None

    try:
        return wait_until(accepted, deadline=_CHANGE_SECONDS, pause=0.25, waiting_for=f"etcd to {what} a member")
    except DeadlineExceeded as error:
        hint = (
            "both ports of etcd must be open between all hosts, and each host must send from its address in haop.toml "
            "(ip route get OTHER-HOST); then: haop up"
        )
        raise DeadlineExceeded(f"{error.message}: {reason}", hint=hint) from None


def _parsed(members: Iterable[Mapping[str, Any]]) -> list[Member]:
    return [
        Member(
            str(each["ID"]),
            each.get("name", ""),
            each["peerURLs"][0],
            votes=not each.get("isLearner"),
            started=bool(each.get("clientURLs")),
        )
        for each in members
    ]
