"""A cluster with every feature on goes through upgrades, restores and failures, in an order that a seed chooses."""

import itertools
import random
import re
import uuid
from contextlib import closing

import psycopg
import pytest

from haop.addons.connect import dsn
from haop.upgrade import records
from tests import support
from tests.addons.logical.support import LOGICAL
from tests.addons.pooler.support import pooler_table
from tests.backup.offsite import store  # noqa: F401 - a fixture
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import await_archived
from tests.bridge import docker_bridge
from tests.conftest import SEED
from tests.failure_points import interrupt
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.hints import follow_hints
from tests.monitoring.receiver import Receiver
from tests.upgrade.support import current, haop, old_cluster, sql, to

_STEPS = 8
_VERSIONS = {"local": (16, 17, 19), "compose": (15, 18, 19)}  # pg_upgrade works between those that are installed
_TEXTS = ("Ángela añadió la constitución", "Жанна пишет", "Ελένη γράφει", "東京の図書館", "she added universities")
_SCHEMA = f"""SET ROLE shop; CREATE TABLE ledger (token text PRIMARY KEY);
    CREATE TABLE notes AS SELECT body FROM unnest(ARRAY{[*_TEXTS]}) AS body, generate_series(1, 40);
    CREATE INDEX ON notes (body); CREATE INDEX ON notes (lower(body));
    CREATE INDEX ON notes USING gin (body gin_trgm_ops);
    CREATE INDEX ON notes USING gin (to_tsvector('spanish', body));
    CREATE INDEX ON notes USING gin (to_tsvector('english', body))"""
_QUERIES = (
    "body = 'Ελένη γράφει'",
    "lower(body) = lower('Жанна пишет')",
    "body LIKE '%京の図書%'",
    "body LIKE '%анна%'",
    "to_tsvector('spanish', body) @@ plainto_tsquery('spanish', 'Ángela constitución')",
    "to_tsvector('english', body) @@ plainto_tsquery('english', 'added universities')",
)
_KILLS = {
    "upgrade": ("after stop the standbys", "after convert", "after make rough", "before make statistics"),
    "back": ("after put the data", "before set up roles", "before write through"),
    "restore": ("after stop all nodes", "before set up roles", "before start backup"),
}


class Life:
    """The steps, and the rows that the database must have."""

    def __init__(self, cluster, runtime, rng):
        self.first, self.runtime, self.rng, self.root = cluster, runtime, rng, cluster.project.root
        self.was_killed = False
        self.tokens, self.before_upgrade, self.numbers = set(), set(), itertools.count(1)

    @property
    def cluster(self):
        return current(self.first)

    def possible(self):
        begun = records.read(self.first.project)
        steps = [
            self.failover,
            self.new_passwords,
            self.new_database,
            self.backup,
            self.restore,
            self.loss_of_all_nodes,
        ]
        steps += [self.new_node] if len(self.cluster.project.spec.nodes) < 3 else []
        if not begun:
            return [*steps, self.upgrade_by_dump, self.upgrade_by_dump, *([self.upgrade] * 3 if self._next() else [])]
        return [*steps, self.finish, *([] if begun.has_returned else [self.back] * 3)]

    def failover(self):
        await_watching(cluster := self.cluster)
        cluster.runtime.kill(old := support.primary_of(cluster))
        await_primary(cluster, but=old)
        await_healthy(cluster)

    def new_passwords(self):
        env = self.root / ".env"
        env.write_text(re.sub(r"(?m)^((?!OFFSITE)\w+_PASSWORD)=.*", rf"\1=\1-{uuid.uuid4().hex}", env.read_text()))
        haop(self.first, "up", "--yes")

    def new_node(self):
        self.append("haop.toml", f'[[nodes]]\nname = "db3"\nport = {support.free_ports(1)}')
        haop(self.first, "up", "--yes")

    def new_database(self):
        name = f"wiki{next(self.numbers)}"
        self.append(".env", f"ROLE_{name.upper()}_PASSWORD=of-{name}")
        self.append("haop.toml", f'[[databases]]\nname = "{name}"\nowner = "{name}"\nextensions = ["citext"]')
        haop(self.first, "up", "--yes")

    def backup(self):
        haop(self.first, "backup")

    def restore(self):
        haop(self.first, "restore-point", name := f"point{next(self.numbers)}")
        sql(self.first, "DELETE FROM ledger; DELETE FROM notes")
        self._run("restore", "restore", "cluster", "--to-name", name)

    def loss_of_all_nodes(self):
        haop(self.first, "down", "--volumes", "--yes")
        haop(self.first, "restore", "cluster", "--yes")

    def upgrade(self, *options):
        self.before_upgrade = {*self.tokens}
        self._run("upgrade", "upgrade", *(to(self.runtime, self._next()) if self._next() else ()), *options)

    def upgrade_by_dump(self):
        self.upgrade("--by-dump")

    def back(self):
        self.tokens = {*self.before_upgrade}
        self._run("back", "upgrade", "--back")

    def finish(self):
        haop(self.first, "upgrade", "--finish", "--yes")

    def check(self):
        cluster = self.cluster
        haop(cluster, "status")
        for database in cluster.project.spec.all_databases:
            haop(cluster, "psql", "--database", database.name, "-c", "SELECT")
        for route in dsn.ROUTES.values():
            address = dsn.libpq(route(cluster, read=False, network=False, show_password=True))
            with closing(psycopg.connect(address, autocommit=True, prepare_threshold=None)) as session:
                assert {token for (token,) in session.execute("TABLE ledger")} == self.tokens
                session.execute("INSERT INTO ledger VALUES (%s)", [token := uuid.uuid4().hex])
                self.tokens.add(token)
        for condition, unused in itertools.product(_QUERIES, ("seqscan", "bitmapscan = off; SET enable_indexscan")):
            with closing(
                support.connect(cluster, support.primary_of(cluster), cluster.accounts.application)
            ) as session:
                session.execute(f"SET enable_{unused} = off")
                assert session.execute(f"SELECT count(*) FROM notes WHERE {condition}").fetchone() == (40,), condition
        await_archived(cluster)

    def _run(self, kind, *arguments):
        if self.rng.random() < 0.4:
            print("killed", at := self.rng.choice(_KILLS[kind]))
            self.was_killed = True
            interrupt(("-C", self.root, *arguments, "--yes"), at)
            follow_hints(self.root)
        else:
            haop(self.first, *arguments, "--yes")

    def _next(self):
        return next((each for each in _VERSIONS[self.runtime] if each > self.cluster.project.spec.postgres), None)

    def append(self, name, text):
        with (self.root / name).open("a") as file:
            file.write(f"\n{text}\n")


@pytest.mark.soak
@pytest.mark.runtimes("local", "compose")
@pytest.mark.parametrize("history", range(2))
@pytest.mark.timeout(1800)
def test_application_works_after_every_step(runtime, history, folder, store: Store):  # noqa: F811
    (folder / "backups").mkdir()
    rng = random.Random(f"{SEED} {runtime} {history}")
    options = {"guard": True, "endpoint": True, "redis": runtime == "compose", "parameters": LOGICAL}
    with (
        Receiver(docker_bridge() if runtime == "compose" else "127.0.0.1").running() as receiver,
        old_cluster(runtime, _VERSIONS[runtime][0], durability="sync", **options) as cluster,
    ):
        life = Life(cluster, runtime, rng)
        life.append(".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=to open it")
        life.append(".env", f'NOTIFY_URLS="{receiver.url}"')
        life.append(
            "haop.toml",
            f"""{pooler_table(runtime)}[notify]
            [backup]\nrepository = "{folder / "backups"}"\naccept_same_disk = true\nzero_loss = true\ntest_every = "0s"
            [offsite]\nstore = "s3://{BUCKET}/{uuid.uuid4().hex}"\nendpoint = "{store.url}"
            """,
        )
        haop(cluster, "up", "--yes")
        haop(cluster, "backup")
        sql(cluster, f"CREATE EXTENSION pg_trgm; {_SCHEMA}")
        life.check()
        for _ in range(_STEPS):
            step = rng.choice(life.possible())
            print("step:", step.__name__)
            receiver.messages.clear()
            life.was_killed = False
            step()
            if step.__name__.startswith(("upgrade", "back")) and not life.was_killed:
                assert not [title for title in receiver.titles() if "no metrics" in title and "solved" not in title]
            life.check()
