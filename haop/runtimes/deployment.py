"""Where a cluster has been deployed: `haop.toml` does not say how to reach a host that was removed from it."""

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace

from haop.model.config.hosts import HostSpec
from haop.project import Project
from haop.system import state_file

_FILE = "hosts.json"


@dataclass(frozen=True, slots=True)
class Deployment:
    """What `.haop/hosts.json` holds."""

    hosts: tuple[HostSpec, ...] = ()  # all that may have a container or a volume of the cluster
    has_database: bool = False  # it has had a primary since the last `haop down --volumes`

    def to_json(self) -> str:
        """As it is stored."""
        return json.dumps(asdict(self))

    def with_hosts(self, hosts: Iterable[HostSpec]) -> "Deployment":
        """With these hosts, too. They replace entries with the same Docker engine."""
        return replace(self, hosts=tuple({host.docker: host for host in (*self.hosts, *hosts)}.values()))

    def without(self, hosts: Iterable[HostSpec]) -> "Deployment":
        """Without these hosts."""
        gone = set(hosts)
        return replace(self, hosts=tuple(host for host in self.hosts if host not in gone))


def parse(text: str) -> Deployment:
    """From its stored form."""
    document = json.loads(text)
    return Deployment(tuple(HostSpec(**host) for host in document["hosts"]), document["has_database"])


def read(project: Project) -> Deployment:
    """What this folder knows. Without the file, its events tell whether a release has started the cluster."""
    try:
        return parse((project.state / _FILE).read_text(encoding="utf-8"))
    except FileNotFoundError:
        done = (event.action for event in project.newest_events() if event.outcome == "done")
        return Deployment(has_database=next((each for each in done if each in {"up", "down --volumes"}), None) == "up")


def write(project: Project, deployment: Deployment) -> None:
    """Replace what this folder knows."""
    if deployment != read(project):
        state_file.replace(project.state / _FILE, deployment.to_json())
