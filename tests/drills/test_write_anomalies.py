"""The drill detects lost, unexpected, torn, duplicate and reordered writes, each provoked on a real server."""

import re
from pathlib import Path

import pytest

from haop.drills import export, queries
from haop.drills.ledger import Ledger, Outcome, lists_of
from haop.drills.measure import measure
from haop.drills.summary import anomalous_rows, kinds
from haop.drills.workload import Workload
from haop.system.waiting import wait_until
from tests import support

# Simulates a server that loses, repeats, reorders or invents writes. List entries are pairs of ID and proof.
TAMPERED = """
    DELETE FROM haop_drill.writes WHERE id = 1;
    INSERT INTO haop_drill.writes VALUES ({invented}, {proof});
    UPDATE haop_drill.lists SET items = items || items[1:2] WHERE id = {repeated};
    UPDATE haop_drill.lists SET items = items[3:] WHERE id = {torn};
    UPDATE haop_drill.lists SET items = items[3:4] || items[1:2] || items[5:] WHERE id = {mixed};
    UPDATE haop_drill.accounts SET balance = balance + 1 WHERE id = 1"""


def test_each_kind_of_write_anomaly_is_detected(folder: Path) -> None:
    with support.running(support.make_project(folder / "shop")) as cluster:
        spec, accounts, ledger = cluster.project.spec, cluster.accounts, Ledger(old_primary="db1", fails_over=False)
        nodes = {node.name: cluster.runtime.endpoint(node.name) for node in spec.nodes}
        made = queries.make_ledger(nodes["db1"], accounts.admin, spec.database, spec.owner)
        cluster.engine.await_replay(made, held=True)
        with Workload(ledger, nodes, accounts.application).running():
            wait_until(lambda: min(map(len, ledger.transaction_writers)) > 200, deadline=60, waiting_for="transactions")
            cluster.runtime.pause("db1")  # the server later commits writes whose clients have timed out
            timed_out = lambda: any(each.outcome is Outcome.INDETERMINATE for each in ledger.writers[0])  # noqa: E731
            wait_until(timed_out, deadline=10, pause=0.01, waiting_for="a client to time out")
            cluster.runtime.resume("db1")
            seen = ledger.acknowledged()
            wait_until(lambda: ledger.acknowledged() > seen + 20, deadline=30, waiting_for="writes again")
        _, lists, _ = queries.read_ledger(nodes["db1"], accounts.admin, spec.database)
        torn, mixed, repeated = sorted(lists)[:3]  # these lists have no transaction from the time of the pause
        invented, proof = queries.row(10**9)
        tampered = TAMPERED.format(invented=invented, proof=proof, repeated=repeated, torn=torn, mixed=mixed)
        support.sql(cluster, "db1", tampered, database=spec.database)
        ledger.read_back(*queries.read_ledger(nodes["db1"], accounts.admin, spec.database))
    found, ids = kinds(measure(ledger)), {name: lists[name][:2] for name in (torn, mixed, repeated)}
    assert found["recovered"]
    assert (found["lost"], found["unexpected"]) == ((1,), (invented,))
    assert (found["torn"], found["duplicate"]) == ((ids[torn][0],), (ids[repeated][0],))
    assert ids[mixed][1] in found["reordered"]
    assert measure(ledger).effects.unbalanced == 1
    rows = {row.kind: row for row in anomalous_rows(ledger, measure(ledger))}
    assert rows["lost"].node == "db1"
    assert rows["lost"].lsn
    assert rows["unexpected"].client is None


@pytest.mark.quick
def test_history_is_exported_in_elle_format(folder: Path) -> None:
    """Each micro-operation has one value, each operation completes once, and the last line reads all lists."""
    from tests.unit.samples.transactions import serial

    ledger, lists = serial([Outcome.ACKNOWLEDGED, Outcome.INDETERMINATE, Outcome.REFUSED, Outcome.INDETERMINATE] * 5)
    ledger.read_back((), lists)
    lines = [*export.history(ledger)]
    first, second = lists_of(1)
    assert lines[0] == (
        "{:index 0 :time 0 :type :invoke :process 0 :f :txn "
        f":value [[:append {first} 1] [:r {first} nil] [:append {second} 1] [:r {second} nil]]}}"
    )
    assert f":type :ok :process 0 :f :txn :value [[:append {first} 1] [:r {first} [1]]" in lines[1]
    exported_kinds = [re.findall(r":type :(\w+) :process (\d+)", line)[0] for line in lines]
    for process in {process for _, process in exported_kinds}:
        own = [kind for kind, each in exported_kinds if each == process]
        assert own[::2] == ["invoke"] * (len(own) // 2)
        assert "info" not in own[:-1], "a process without an answer does nothing more"
    assert "nil" not in lines[-1]
    assert lines[-1].count("[:r ") == len(lists)
