"""Two "machines" on one Docker engine. Their `ssh` runs the command here; their links meet at the bridge's gateway."""

import json
import os
import shlex
from contextlib import contextmanager, suppress
from ipaddress import ip_network
from unittest.mock import patch

from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require_compose
from tests.core.compose import stacks
from tests.journeys.owner import Shell

# For a test that counts lost commits: each table that autovacuum analyses is one more, also a table of the catalog.
ONLY_OWN_COMMITS = {"autovacuum": "off"}
_SSH = """#!/bin/sh
if [ "$1" = -G ]; then exit; fi
for last; do :; done
SSH_CONNECTION={connection} exec sh -c "$last"
"""


class Machine(Shell):
    def __init__(self, folder):
        super().__init__(None, folder)
        self._were_running = []

    @property
    def cluster(self):
        return stacks.loaded(self.folder)

    def write(self, *notes):
        """One commit for each."""
        cluster = self.cluster
        with support.connect(cluster, support.primary_of(cluster), cluster.accounts.admin) as session:
            for note in notes:
                session.execute("INSERT INTO public.notes VALUES (%s)", [note])

    def notes(self):
        cluster = self.cluster
        node = "db1" if cluster.project.spec.follows else support.primary_of(cluster)
        return {note for (note,) in support.sql(cluster, node, "SELECT * FROM public.notes")}

    def await_notes(self, expected):
        def have_arrived():
            with suppress(HaopError):
                return self.notes() == expected
            return False

        wait_until(have_arrived, deadline=60, pause=0.1, waiting_for=f"{expected} in {self.folder.name}")

    @property
    def takes_writes(self):
        return bool(Cluster.of(self.cluster.project.whole).engine.observe().primaries)

    def container(self, service):
        return stacks.container(self.cluster, service)

    def power_off(self):
        label = f"label=com.docker.compose.project={self.cluster.project.spec.name}"
        names = stacks.docker("ps", "--format={{.Names}}", "--filter", label).split()
        self._were_running = names
        stacks.docker("kill", self.container("guard"))
        stacks.docker("kill", *(name for name in names if name != self.container("guard")))

    def boot(self):
        stacks.docker("start", *self._were_running)


class Pair:
    def __init__(self, folder, gateway, prefix=""):
        self.first, self.second = Machine(folder / f"{prefix}first"), Machine(folder / f"{prefix}second")
        self.gateway, self.port = gateway, support.free_ports(2)
        self.command = ("follow", f"ssh://ops@{gateway}{self.first.folder}", "--port", str(self.port), "--yes")

    def follow(self):
        self.second.haop(*self.command)


@contextmanager
def ssh_to_here(folder):
    """Yields the address of the other "machine"."""
    require_compose()
    bridge = json.loads(stacks.docker("network", "inspect", "bridge"))[0]["IPAM"]["Config"][0]
    # An engine that has just created the bridge may list no gateway; it is then the subnet's first address.
    gateway = bridge.get("Gateway") or str(ip_network(bridge["Subnet"])[1])
    (programs := folder / "bin").mkdir()
    (programs / "ssh").write_text(_SSH.format(connection=shlex.quote(f"{gateway} 0 {gateway} 22")))
    (programs / "ssh").chmod(0o755)
    with patch.dict(os.environ, PATH=f"{programs}:{os.environ['PATH']}"):
        yield gateway


@contextmanager
def pair_in(folder, change=lambda cluster: cluster, **options):
    """The first machine has a running cluster with the table `notes`; the second one has an empty folder."""
    with ssh_to_here(folder) as gateway:
        pair = Pair(folder, gateway)
        pair.second.folder.mkdir()
        source = change(support.make_project(pair.first.folder, runtime="compose", guard=True, service=True, **options))
        try:
            stacks.up(source)
            support.sql(source, "db1", "CREATE TABLE public.notes AS SELECT 'first' AS note")
            yield pair
        except BaseException:
            for cluster in _clusters(pair):
                support.print_logs(cluster)
            raise
        finally:
            for cluster in _clusters(pair):
                support.destroy(cluster)


def _clusters(pair):
    machines = (each for each in (pair.second, pair.first) if (each.folder / "haop.toml").exists())
    return [Cluster.of(each.cluster.project.whole) for each in machines]
