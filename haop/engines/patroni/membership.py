"""Makes the members of etcd those of haop.toml, one change at a time."""

from collections.abc import Collection, Mapping, Sequence

from haop.engines.patroni import voting
from haop.engines.patroni.control import PatroniNodes
from haop.errors import Refused
from haop.etcd import client
from haop.model.config.hosts import VOTER
from haop.model.service import Service, State
from haop.patroni import etcd_members
from haop.patroni.etcd_members import Member
from haop.project.audit import audited
from haop.system.progress import Progress


def changes(
    members: Sequence[Member],
    wanted: Mapping[str, str],
    *,
    blank: Collection[str],
    silent: Collection[str],
    alive: Collection[Member],
) -> list[Member | str]:
    """The members to expel and the services to join, in order. A new member joins before a working one leaves.

    Args:
        members: those that etcd has.
        wanted: the URL of each service of haop.toml.
        blank: services without data. They have forgotten their votes, so etcd refuses them under their old identity.
        silent: services whose hosts do not answer; they stay as they are.
        alive: the members that answer.

    Raises:
        Refused: a working member would leave the others without a majority.
    """
    names = {url: name for name, url in wanted.items()}

    def stays(member: Member) -> bool:
        name = names.get(member.url)
        is_whole = member.joined and name == f"{VOTER}{member.name}" and name not in blank
        return is_whole or (name in silent and member.votes)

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
    """Carry out `changes`, and delete the containers of former members. Returns the services that have joined."""
    tls, wanted = nodes.project.tls, voting.urls(nodes)
    members = etcd_members.listed(nodes.voters(), tls)
    silent = [name for name in wanted if nodes.runtime.state(name).state is State.UNKNOWN]
    blank = [name for name in wanted if name not in silent and not voting.has_data(nodes, name)]
    steps = changes(members, wanted, blank=blank, silent=silent, alive=())
    if steps:  # liveness changes only the order, and asking a dead member takes seconds
        alive = [member for member in members if client.votes(member.endpoint, tls)]
        steps = changes(members, wanted, blank=blank, silent=silent, alive=alive)
    for step in steps:
        if isinstance(step, str):
            with progress.step(f"add {step} to etcd"), audited(nodes.project, "replace member of etcd") as outcome:
                outcome.detail = step
                _join(nodes, services[step], progress)
        else:
            what = f"{step.name or 'a learner'} at {step.endpoint.host}"
            with progress.step(f"remove {what} from etcd"), audited(nodes.project, "remove member of etcd") as outcome:
                outcome.detail = what
                etcd_members.remove(nodes.voters(), tls, step)
                voting.await_majority(nodes)  # it may have been etcd's leader
    return tuple(step for step in steps if isinstance(step, str))


def _join(nodes: PatroniNodes, service: Service, progress: Progress) -> None:
    name, tls = service.name, nodes.project.tls
    url = voting.urls(nodes)[name]
    others = [member.endpoint for member in etcd_members.listed(nodes.voters(), tls) if member.joined]
    nodes.runtime.remove(name)  # what it has is of a former membership
    nodes.runtime.create({name: service}, progress.step)
    members = etcd_members.add_learner(others, tls, url)
    learner = next(member for member in members if member.url == url)
    known = (f"{name.removeprefix(VOTER) if each is learner else each.id}={each.url}" for each in members)
    with voting.started_with(nodes, service, {"initial-cluster": ",".join(known)}):
        etcd_members.promote(others, tls, learner)
        voting.await_majority(nodes, name)
