"""Random event sequences on a cluster with backups, checked against its recorded state at each moment.

A restore must have every archived commit up to its target and none after it. Otherwise it must report what is missing
before it replaces anything, and offer the latest state that it can reach.
"""

import os
import random
import re
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import datetime

import pytest

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.errors import Refused
from tests import support
from tests.backup.support import (
    await_archived,
    flip_byte,
    recorded_recoveries,
    repository,
    restored_table,
    switch_wal,
    take_backup,
    time_between_commits,
    with_repository,
)
from tests.conftest import SEED, require
from tests.disks import fill_folder, skip_reason, small_folder
from tests.support import Quiet

EVENTS = (
    "ddl", "segment", "changes", "full", "failover", "switchover", "archive_killed", "restore", "restore", "restore",
    "prune", "rehearsal", "settings", "full_disk", "damage",
)  # fmt: skip
STATE = """
    SELECT 'row ' || id FROM public.ledger
    UNION ALL SELECT 'table ' || tablename FROM pg_tables WHERE schemaname = 'public'
    UNION ALL SELECT 'database ' || datname FROM pg_database WHERE datconnlimit <> -2"""

# The ballast is large enough that a restore of the ledger leaves it out.
TABLES = """CREATE TABLE public.ledger (id int PRIMARY KEY); CREATE TABLE public.ballast (id int PRIMARY KEY);
    INSERT INTO ballast SELECT generate_series(1, 20000); ALTER TABLE ledger OWNER TO shop"""


@dataclass(frozen=True)
class Moment:
    time: datetime
    state: frozenset
    before: tuple  # the earlier states of this history


class History:
    def __init__(self, cluster, haop, rng):
        self.cluster, self.haop, self.rng = cluster, haop, rng
        self.moments, self.states, self.count = [], [], 0
        self.promised = 0  # the moments from this one on are younger than `keep`
        self.damaged = None  # the name of a segment or a backup

    def sql(self, statement, database="shop"):
        return support.sql(self.cluster, support.primary_of(self.cluster), statement, database=database)

    def state(self, cluster=None):
        cluster = cluster or self.cluster
        return frozenset(line for (line,) in support.sql(cluster, support.primary_of(cluster), STATE, database="shop"))

    def write(self):
        self.count += 1
        self.sql(f"INSERT INTO ledger VALUES ({self.count}); UPDATE ballast SET id = -id WHERE id % 999 = 0")
        if self.count % 4 == 0:
            self.sql("VACUUM FULL ledger")
        self.states.append(self.state())

    def record_moment(self):
        self.moments.append(Moment(time_between_commits(), self.state(), tuple(self.states)))

    def run(self, *arguments):
        return self.haop("-C", str(self.cluster.project.root), *arguments)

    def assert_refusal_has_cause(self, wanted, message):
        """A refusal must name the corrupt file, unless the target time was pruned."""
        is_pruned = self.moments.index(wanted) < self.promised
        assert is_pruned or (self.damaged and self.damaged in message), message

    def check(self, wanted):
        def recovered(*, accept_loss):
            recovery = Recovery.plan_for_running(
                self.cluster, Target(time=wanted.time), Quiet(), accept_loss=accept_loss
            )
            found = recovery.audit("shop", STATE, lambda _: None)
            assert found.indexes_valid
            return frozenset(found.lines)

        try:
            assert recovered(accept_loss=False) == wanted.state
        except Refused as refusal:
            print(f"  refused: {refusal.message}")
            self.assert_refusal_has_cause(wanted, f"{refusal.message} {refusal.hint}")
            if "--accept-loss" in refusal.hint:
                assert recovered(accept_loss=True) in wanted.before

    def check_table(self, wanted, recoveries):
        recoveries.clear()
        done, ids = restored_table(self.haop, self.cluster, "ledger", "--to-time", wanted.time.isoformat())
        print(f"  exit code {done.code} after {recoveries}")
        if done.code == 2:
            self.assert_refusal_has_cause(wanted, done.err)
            return
        assert {f"row {id_}" for id_ in ids} == {line for line in wanted.state if line.startswith("row ")}, done
        assert "partial" in recoveries

    def ddl(self):
        statement = self.rng.choice(["TABLE t_{} ()", "DATABASE d_{}"]).format(self.count)
        self.sql(f"CREATE {statement}")
        self.states.append(self.state())
        self.record_moment()
        if self.rng.random() < 0.7:
            self.sql(f"DROP {statement.removesuffix(' ()')}")
            self.states.append(self.state())

    def segment(self):
        switch_wal(self.cluster)

    def changes(self):
        take_backup(self.cluster)

    def full(self):
        take_backup(self.cluster)

    def failover(self):
        self.cluster.runtime.kill(support.primary_of(self.cluster))
        self.cluster.engine.failover(None).run(Quiet(), lambda *_, **__: None)
        up(self.cluster, Quiet())

    def switchover(self):
        self.cluster.engine.switchover(None).run(Quiet(), lambda *_, **__: None)

    def archive_killed(self):
        self.cluster.runtime.kill("backup")
        self.write()
        self.cluster.runtime.start(self.cluster.services()["backup"])

    def restore(self):
        wanted, before = self.rng.choice(self.moments), self.state()
        done = self.run("restore", "cluster", "--to-time", wanted.time.isoformat(), "--yes")
        if done.code == 2:
            self.assert_refusal_has_cause(wanted, done.err)
            assert self.state() == before
        else:
            assert "\nrestored the state of" in f"\n{done.out}", done
            assert self.state() == wanted.state
            self.states = [*wanted.before]

    def prune(self):
        backup.prune([BackupService.of(self.cluster)], lambda _: None)
        self.promised = len(self.moments)

    def rehearsal(self):
        wanted, place = self.rng.choice(self.moments), self.cluster.project.root.with_name(f"copy-{self.count}")
        done = self.run(
            "copy", str(place), "--yes", "--to-time", wanted.time.isoformat(), f"--first-port={support.free_ports(2)}"
        )
        if done.code == 2:
            self.assert_refusal_has_cause(wanted, done.err)
            return
        copy = Cluster.of(load_folder(place))
        try:
            assert (done.code, self.state(copy)) == (0, wanted.state), done
            support.sql(copy, support.primary_of(copy), "INSERT INTO ledger VALUES (-1)", database="shop")
        finally:
            support.destroy(copy)

    def settings(self):
        config = self.cluster.project.root / "haop.toml"
        connections, prepared = self.rng.choice([50, 150]), self.rng.choice([0, 5])
        lines = f"max_connections = {connections}\nmax_prepared_transactions = {prepared}\n"
        text = re.sub(r"(?m)^max_(connections|prepared_transactions) = .*\n", "", config.read_text())
        config.write_text(re.sub(r"(?m)^\[postgres\.parameters\].*\n", lambda line: line[0] + lines, text))
        self.cluster = Cluster.of(load_folder(config.parent))
        up(self.cluster, Quiet(), lambda _: True)

    def full_disk(self):
        self.write()  # a later commit proves that the archive covers the last moment
        await_archived(self.cluster)
        fillers = fill_folder(repository(self.cluster))
        switch_wal(self.cluster)
        self.write()
        self.check(self.rng.choice(self.moments))
        for filler in fillers:
            filler.unlink()

    def damage(self):
        if self.damaged:
            return
        home = repository(self.cluster)
        files = sorted([*home.glob("backups/*/base.tar.*"), *home.glob("wal/*.zst"), *home.glob("wal/*.gz")])
        file = self.rng.choice(files)
        self.damaged = file.parent.name if file.name.startswith("base") else file.name[:24]
        how = self.rng.choice(["flipped", "cut", "deleted"] if len(self.damaged) == 24 else ["flipped", "cut"])
        print(f"  {how}: {file.relative_to(home)}")
        if how == "flipped":
            flip_byte(file, file.stat().st_size // 2)
        elif how == "cut":
            os.truncate(file, file.stat().st_size // 2)
        else:
            file.unlink()


@pytest.mark.parametrize(
    ("seed", "length"),
    [
        (1619, 4),
        pytest.param(SEED, 4, marks=pytest.mark.ci, id="seeded"),
        *(pytest.param(seed, 9, marks=pytest.mark.soak) for seed in range(40)),
    ],
)
def test_pitr_restores_state_at_target_or_reports_what_is_missing(seed, length, folder, haop, monkeypatch):
    print(f"SEED={seed}")
    rng = random.Random(seed)
    events = rng.choices(EVENTS, k=length)
    with ExitStack() as stack:
        if "full_disk" in events:
            if problem := skip_reason():
                pytest.skip(problem)
            stack.enter_context(small_folder(folder / "backups"))
        made = support.make_project(folder / "shop", postgres=require(18 if seed % 2 else 15))
        cluster = with_repository(made, folder / "backups", 'times = []\nkeep = "1s"\naccept_same_disk = true')
        history = History(stack.enter_context(support.running(cluster)), haop, rng)
        history.sql(TABLES)
        history.write()
        for event in ("full", *events):
            print(event)
            getattr(history, event)()
            history.write()
            history.record_moment()
            await_archived(history.cluster)
        for wanted in history.moments:
            print(f"moment {history.moments.index(wanted)}")
            history.check(wanted)
        recoveries = recorded_recoveries(monkeypatch)
        for wanted in (rng.choice(history.moments[:-1]), history.moments[-1]):
            print(f"the ledger at moment {history.moments.index(wanted)}")
            history.check_table(wanted, recoveries)
