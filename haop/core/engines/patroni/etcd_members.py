"""Membership of etcd: lists the members, and reconciles them with `haop.toml`, one change at a time."""

import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from haop.clients.etcd import client, https
from haop.core.engines.patroni.control import PatroniNodes
from haop.core.project.audit import audited
from haop.errors import ConnectionFailed, DeadlineExceeded, Refused
from haop.model.config.hosts import VOTER
from haop.model.hint import Hint
from haop.model.service import Endpoint, Service, State
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_CHANGE_SECONDS = 60.0
PEER = "haop.peer"  # haop's certificate for the peer port. It names no address: etcd would compare that with haop's

SETTINGS = PurePosixPath("etcd.yaml")
_DATA = PurePosixPath("/data/etcd/member")
_START_SECONDS = 60.0
_EXIT_SECONDS = 10.0  # a member that the others refuse exits sooner


class Member(NamedTuple):
    """A member, as etcd lists it."""

    id: str
    name: str  # empty until it has joined
    url: str  # the peer URL
    votes: bool = True  # it is not a learner
    started: bool = True  # at least once

    @property
    def joined(self) -> bool:
        """Whether the member has started, and votes."""
        return self.votes and self.started

    @property
    def endpoint(self) -> Endpoint:
        """The client address."""
        host, _, port = urlsplit(self.url).netloc.rpartition(":")
        return Endpoint(host, int(port) - 1)


def list_members(members: Sequence[Endpoint], tls: Path) -> list[Member]:
    """Return all members, according to the first of these endpoints that answers.

    Raises:
        ConnectionFailed: no member answers.
    """
    return _parsed(client.request(members, tls, "cluster/member/list", {})["members"])


def list_members_as_peer(member: Endpoint, tls: Path) -> list[Member]:
    """Return all members, read from the peer port: a member that has had no quorum since its start answers only there.

    Raises:
        ConnectionFailed: the member does not answer.
    """
    answer = https.request(Endpoint(member.host, member.port + 1), tls, "/members", client=PEER)
    if not isinstance(answer.body, list):
        raise ConnectionFailed(f"etcd on {member}: {answer.body}")
    return _parsed({**each, "ID": each["id"]} for each in answer.body)


def add_learner(members: Sequence[Endpoint], tls: Path, url: str) -> list[Member]:
    """Add a member as a learner, which does not count for the quorum. Returns all members."""
    return _parsed(_change(members, tls, "add", {"peerURLs": [url], "isLearner": True})["members"])


def promote(members: Sequence[Endpoint], tls: Path, learner: Member) -> None:
    """Promote a learner to a voting member, as soon as it has caught up."""
    _change(members, tls, "promote", {"ID": learner.id})


def remove(members: Sequence[Endpoint], tls: Path, member: Member) -> None:
    """Remove a member. It cannot rejoin with its data."""
    _change(members, tls, "remove", {"ID": member.id}, done="member not found")


def move(members: Sequence[Endpoint], tls: Path, member: Member, url: str) -> None:
    """Change the peer URL of a member."""
    _change(members, tls, "update", {"ID": member.id, "peerURLs": [url]})


def _change(
    members: Sequence[Endpoint], tls: Path, subject: str, document: Mapping[str, Any], done: str | None = None
) -> Mapping[str, Any]:
    """Retry a membership change: etcd refuses for some seconds after each change, and while it elects a leader.

    Raises:
        DeadlineExceeded: etcd keeps refusing; the message has its reason.
    """
    reason = ""

    def accepted() -> Mapping[str, Any] | None:
        nonlocal reason
        try:
            return client.request(members, tls, f"cluster/member/{subject}", document)
        except ConnectionFailed as error:
            reason = error.message
            return {"done": True} if done and done in reason else None

    try:
        return wait_until(accepted, deadline=_CHANGE_SECONDS, pause=0.25, waiting_for=f"etcd to {subject} a member")
    except DeadlineExceeded as error:
        hint = Hint(
            "both ports of etcd must be open between all hosts, and each host must send from its address in haop.toml "
            "(ip route get OTHER-HOST); then: haop up",
            "up",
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


def changes(
    members: Sequence[Member],
    wanted: Mapping[str, str],
    *,
    blank: Collection[str],
    silent: Collection[str],
    alive: Collection[Member],
) -> list[Member | str]:
    """Return the members to remove and the services to add, in order. A new member joins before a healthy one leaves.

    Args:
        members: the current members of etcd.
        wanted: the URL of each service of haop.toml.
        blank: services without usable data. They have lost their Raft state, so etcd refuses their old identity.
        silent: services whose hosts do not answer; they stay as they are.
        alive: the members that answer.

    Raises:
        Refused: removing a healthy member would leave the others without quorum.
    """
    names = {url: name for name, url in wanted.items()}

    def stays(member: Member) -> bool:
        name = names.get(member.url)
        is_intact = member.joined and name == f"{VOTER}{member.name}" and name not in blank
        return is_intact or (name in silent and member.votes)

    staying = {names[member.url] for member in members if stays(member)}
    leaving = [member for member in members if not stays(member)]
    steps: list[Member | str] = [member for member in leaving if member not in alive]
    for name, url in wanted.items():
        if name not in staying and name not in silent:
            steps += [each for each in leaving if each not in steps and (each.url == url or name == VOTER + each.name)]
            steps.append(name)
    steps += [member for member in leaving if member not in steps]
    absent = [name for name in wanted if name in silent and name not in staying]
    if absent and (living := [member for member in leaving if member in alive and member.votes]):
        hint = "correct that host in haop.toml, or start it"
        raise Refused(f"the member of etcd on {living[0].name} stays: {absent[0]} does not answer", hint=hint)
    voters, working = sum(member.votes for member in members), sum(member.votes for member in alive)
    for step in steps:
        if isinstance(step, str):
            voters, working = voters + 1, working + 1
        elif step.votes:
            voters, working = voters - 1, working - (step in alive)
            if step in alive and 2 * working <= voters:
                hint = "first make the others work: haop status; or undo the change in haop.toml"
                raise Refused(f"without its member on {step.name}, etcd would have no majority", hint=hint)
    return steps


def converge(nodes: PatroniNodes, services: Mapping[str, Service], progress: Progress) -> tuple[str, ...]:
    """Add and remove etcd members to match `haop.toml`, and delete the containers of former members.

    Returns the services that have joined.
    """
    tls, wanted = nodes.project.tls, urls(nodes)
    members = list_members(nodes.voters(), tls)
    silent = [name for name in wanted if nodes.runtime.state(name).state is State.UNKNOWN]
    blank = [name for name in wanted if name not in silent and (not has_data(nodes, name) or _exits(nodes, name))]
    steps = changes(members, wanted, blank=blank, silent=silent, alive=())
    if steps:  # liveness changes only the order, and probing a dead member takes seconds
        alive = [member for member in members if client.has_quorum(member.endpoint, tls)]
        steps = changes(members, wanted, blank=blank, silent=silent, alive=alive)
    for step in steps:
        if isinstance(step, str):
            with progress.step(f"add {step} to etcd"), audited(nodes.project, "replace member of etcd") as outcome:
                outcome.detail = step
                _join(nodes, services[step], progress)
        else:
            subject = f"{step.name or 'a learner'} at {step.endpoint.host}"
            with (
                progress.step(f"remove {subject} from etcd"),
                audited(nodes.project, "remove member of etcd") as outcome,
            ):
                outcome.detail = subject
                remove(nodes.voters(), tls, step)
                await_majority(nodes)  # it may have been etcd's leader
    return tuple(step for step in steps if isinstance(step, str))


def _exits(nodes: PatroniNodes, name: str) -> bool:
    """Return whether a member keeps exiting, as on a former membership's data that a late disk has brought back."""

    def restarts() -> int:
        found = nodes.hosts.containers(name).inspect(name)
        return int(found["RestartCount"]) if found else 0

    before = restarts()
    with suppress(DeadlineExceeded):
        wait_until(
            lambda: has_majority(nodes, name) or restarts() > before,
            deadline=_EXIT_SECONDS,
            pause=0.2,
            waiting_for=f"{name} to answer",
        )
    return restarts() > before and not has_majority(nodes, name)


def _join(nodes: PatroniNodes, service: Service, progress: Progress) -> None:
    name, tls = service.name, nodes.project.tls
    url = urls(nodes)[name]
    others = [member.endpoint for member in list_members(nodes.voters(), tls) if member.joined]
    nodes.runtime.remove(name)  # its data belong to a former membership
    nodes.runtime.create({name: service}, progress.step)
    members = add_learner(others, tls, url)
    learner = next(member for member in members if member.url == url)
    known = (f"{name.removeprefix(VOTER) if each is learner else each.id}={each.url}" for each in members)
    with started_with(nodes, service, {"initial-cluster": ",".join(known)}):
        promote(others, tls, learner)
        await_majority(nodes, name)


def endpoints(nodes: PatroniNodes) -> Mapping[str, Endpoint]:
    """Return the client address of each member of haop.toml, by the name of its service."""
    return {f"{VOTER}{host}": address for host, address in zip(nodes.spec.hosts.voters, nodes.voters(), strict=True)}


def urls(nodes: PatroniNodes) -> Mapping[str, str]:
    """Return the peer URL of each member of haop.toml, by the name of its service."""
    return {name: f"https://{address.host}:{address.port + 1}" for name, address in endpoints(nodes).items()}


def has_majority(nodes: PatroniNodes, of: str | None = None) -> bool:
    """Return whether etcd has a leader and accepts writes, according to any member, or to the member `of`."""
    addresses = [endpoints(nodes)[of]] if of else client.silent_last(nodes.voters())
    return any(client.has_quorum(address, nodes.project.tls) for address in addresses)


def await_majority(nodes: PatroniNodes, of: str | None = None) -> None:
    """Wait until etcd has a leader and accepts writes."""
    wait_until(
        lambda: has_majority(nodes, of),
        deadline=_START_SECONDS,
        pause=0.1,
        waiting_for=f"{of} to answer" if of else "a majority of etcd's members",
        hint="both ports of etcd must be open between all hosts; see: haop doctor, haop logs",
    )


def has_data(nodes: PatroniNodes, name: str) -> bool:
    """Return whether the volume of a member has etcd data. The member's host must be reachable."""
    containers = nodes.hosts.containers(name)
    return containers.inspect(name) is not None and containers.files.size(name, _DATA) is not None


@contextmanager
def started_with(nodes: PatroniNodes, service: Service, changes: Mapping[str, Any]) -> Iterator[None]:
    """Start a member with temporary settings. On exit its usual configuration file is restored for the next start."""
    settings = json.dumps({**json.loads(service.secrets[SETTINGS]), **changes}, indent=1)
    nodes.runtime.stop(service.name)
    nodes.hosts.write_files(replace(service, secrets={**service.secrets, SETTINGS: settings}))
    try:
        nodes.runtime.start(service)
        yield
    finally:
        nodes.hosts.write_files(service)
