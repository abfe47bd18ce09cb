"""The cluster that all commands are tried on, and what can be seen of it without asking haop."""

import shlex
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import dotenv
import psycopg

from haop.core.cluster import Cluster
from haop.core.project import load
from tests import support
from tests.backup.support import take_backup, with_repository
from tests.cli.every_command import folders
from tests.guard.conftest import await_watching
from tests.monitoring.receiver import Receiver
from tests.releases.versions import CURRENT, append

_STALE_PAUSE = "a pause that has ended"


class Shop:
    """A cluster with strict sync, rows, a backup, a drill's report, and an older backup of its folder."""

    def __init__(self, root: Path, runtime: str, names: dict[str, str]) -> None:
        self.root, self.runtime, self._names = root, runtime, names
        self.cluster = Cluster.of(load(root))
        self.records = self.cluster.project.records
        self.needs_up = False

    def settle(self) -> None:
        """Make it healthy, with the configuration of its own folder."""
        if self.needs_up:
            if self.runtime != "hosts":
                CURRENT.run(self.root, "guard", "resume")
            CURRENT.run(self.root, "up", "--yes")
            self.needs_up = False
        support.await_health(self.cluster, 120)
        if self.runtime != "hosts":
            await_watching(self.cluster)

    def names(self) -> dict[str, str]:
        """The values for the braces of a row."""
        (standby,) = {"db1", "db2"} - {support.primary_of(self.cluster)}
        return {**self._names, "standby": standby, "name": self.cluster.project.spec.name}

    def applied(self) -> dict[str, object]:
        return keys_of(self.cluster.project.applied)

    def in_effect(self) -> dict[str, str]:
        """What the servers that run have, in the form of `folders.APPLIED`."""
        seen, primary = self.cluster.engine.observe(), support.primary_of(self.cluster)
        nodes = (primary, *(node.name for node in seen.standbys))
        sizes = {support.sql(self.cluster, node, "SHOW work_mem")[0][0] for node in nodes}
        ((standbys,),) = support.sql(self.cluster, primary, "SHOW synchronous_standby_names")
        return {
            "durability": "sync" if standbys else "async",
            "work_mem": " and ".join(sorted(sizes)),
            "password": self._password(primary),
        }

    def has_stale_pause(self) -> bool:
        """Whether a record that only the older backup has is among the cluster's."""
        return any(_STALE_PAUSE in path.read_text() for path in self.records.glob("guard/pause*"))

    def _password(self, node: str) -> str:
        for password in (folders.APPLIED["password"], folders.NOT_APPLIED["password"]):
            login = replace(self.cluster.accounts.application, password=password)
            try:
                support.connect(self.cluster, node, login).close()
            except psycopg.OperationalError:
                continue
            return password
        return "unknown"


@contextmanager
def running(runtime: str, postgres: int | None = None, bindir: Path | None = None) -> Iterator[Shop]:
    has_guard = runtime != "hosts"
    with support.folder() as folder, Receiver().running() as receiver:
        root, parameters = folder / "shop", {"work_mem": "1MB", "fsync": "on"}  # `doctor` asks for fsync
        made = support.make_project(
            root,
            runtime=runtime,
            postgres=postgres,
            bindir=bindir,
            guard=has_guard,
            service=True,
            parameters=parameters,
        )
        folders.configure(root, **folders.NOT_APPLIED)
        if has_guard:
            append(root / "haop.toml", "[notify]")
            append(root / ".env", f"NOTIFY_URLS={receiver.url}")
        keys = 'times = []\ntest_every = "0s"\naccept_same_disk = true'
        with support.running(with_repository(made, folder / "backups", keys)) as cluster:
            orders = "SET ROLE shop; CREATE TABLE public.orders AS SELECT generate_series(1, 100) AS id"
            support.sql(cluster, support.primary_of(cluster), orders, database="shop")
            names = {"backup": take_backup(cluster), "port": str(support.free_ports(3))}
            if has_guard:
                CURRENT.run(root, "guard", "pause", "--why", _STALE_PAUSE)
            folders.back_up(root)
            if has_guard:
                CURRENT.run(root, "guard", "resume")
                names["drill"] = CURRENT.json(root, "drill", "run", "null", "--yes")["id"]
            folders.configure(root, **folders.APPLIED)
            CURRENT.run(root, "up", "--yes")
            yield Shop(root, runtime, names)


def run(line: str, folder: Path, names: dict[str, str]) -> support.CommandResult:
    """Run the line of a row. A cluster that it has made in `{scratch}` is removed."""
    with support.folder() as scratch:
        words = [word.format(**names, scratch=scratch) for word in shlex.split(line)]
        try:
            return CURRENT.run(folder, *words, code=None)
        finally:
            for config in scratch.glob("*/haop.toml"):
                support.destroy(Cluster.of(load(config.parent)))


def keys_of(folder: Path) -> dict[str, object]:
    """The values of `haop.toml` and `.env`, by their whole names."""
    return dict(_flat(tomllib.loads((folder / "haop.toml").read_text()))) | dotenv.dotenv_values(folder / ".env")


def _flat(table: dict, prefix: str = "") -> Iterator[tuple[str, object]]:
    for key, value in table.items():
        if isinstance(value, dict):
            yield from _flat(value, f"{prefix}{key}.")
        else:
            yield prefix + key, value
