"""`haop up` converges a running cluster to haop.toml and .env; `haop restart`, in place and rolling.

All tests share one pair, and each leaves the cluster healthy.
"""

import re
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

import psycopg
import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.clients.postgres.connection import Login
from haop.core.cluster import Cluster
from haop.core.operations import failover, restart, up_steps
from haop.core.operations import up as operation
from haop.core.operations.down import down
from haop.core.operations.status import Assessment
from haop.core.project import load_folder
from haop.drills import queries
from haop.drills.ledger import Ledger
from haop.drills.measure import measure
from haop.drills.workload import Workload
from haop.errors import HaopError, Refused
from haop.model.finding import Finding
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require
from tests.support import Quiet

# The longest write outage of a switchover; generous, to allow for a busy machine.
OUTAGE_SECONDS = 10.0
PASSWORDS = ("POSTGRES", "DATABASE", "REPLICATION", "REWIND", "MONITOR")


@dataclass
class Shop:
    """A running cluster whose haop.toml and .env the tests edit."""

    root: Path
    runtime: str

    @property
    def cluster(self) -> Cluster:
        """The cluster, loaded from the current files."""
        return Cluster.of(load_folder(self.root))

    def edit(self, file: str, old: str, new: str) -> None:
        path = self.root / file
        text, count = re.subn(old, new, path.read_text(), flags=re.MULTILINE)
        assert count == 1, f"{count} times {old!r} in {file}"
        path.write_text(text)

    def set_parameters(self, **parameters: str | None) -> None:
        """Set keys of [postgres.parameters]; None removes a key."""
        path = self.root / "haop.toml"
        for name, value in parameters.items():
            text = re.sub(rf"^{name} = .*\n", "", path.read_text(), flags=re.MULTILINE)
            line = f'{name} = "{value}"\n' if value else ""
            path.write_text(re.sub(r"^(\[postgres.parameters\].*\n)", rf"\g<1>{line}", text, flags=re.MULTILINE))

    def up(self, consent: up_steps.Consent = up_steps.refuse, *, prune: bool = False) -> Assessment:
        return operation.up(self.cluster, Quiet(), consent, prune=prune)

    def start_times(self) -> Mapping[str, datetime]:
        return {node.name: node.server.started_at for node in self.cluster.engine.observe().reachable}

    def setting_values(self, name: str) -> set[object]:
        """A setting's values on all nodes that answer."""
        cluster = self.cluster
        return {support.sql(cluster, node, f"SHOW {name}")[0][0] for node in self.start_times()}

    def events(self) -> list[str]:
        return [f"{event.action}: {event.detail}" for event in load_folder(self.root).events()]

    def haop(self, *arguments: str) -> support.CommandResult:
        done = CliRunner().invoke(app, ["-C", str(self.root), *arguments])
        if done.exception and not isinstance(done.exception, SystemExit):
            raise done.exception
        return support.CommandResult(done.exit_code, done.stdout, done.stderr)


def consent_given(_plan: Sequence[str]) -> bool:
    return True


def consent_not_expected(plan: Sequence[str]) -> bool:
    raise AssertionError(f"unexpected confirmation prompt for {plan}")


@pytest.fixture(scope="module")
def pair(runtime: str) -> Iterator[Shop]:
    major = require(15)
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as cluster,
    ):
        shop = Shop(cluster.project.root, runtime)
        yield shop
        support.destroy(shop.cluster)


@pytest.fixture
def shop(pair: Shop) -> Iterator[Shop]:
    kept = (pair.root / "haop.toml").read_text()
    yield pair
    (pair.root / "haop.toml").write_text(kept)
    found = pair.up(consent_given, prune=True)
    assert found.health is Health.HEALTHY
    assert {finding.code for finding in found.findings} <= {"tls-off"}


def named(found: Assessment, code: str) -> list[Finding]:
    return [finding for finding in found.findings if finding.code == code]


@contextmanager
def clients(shop: Shop) -> Iterator[None]:
    """Write continuously; assert that no row is lost and that no outage is longer than a switchover."""
    cluster = shop.cluster
    spec, accounts = cluster.project.spec, cluster.accounts
    nodes = {node.name: cluster.runtime.endpoint(node.name) for node in spec.nodes}
    ledger = Ledger(old_primary=support.primary_of(cluster))
    queries.make_ledger(nodes[ledger.old_primary], accounts.admin, spec.database, spec.owner)
    with Workload(ledger, nodes, accounts.application).running():
        yield
        seen = ledger.acknowledged()
        wait_until(
            lambda: ledger.acknowledged() > seen, deadline=OUTAGE_SECONDS, waiting_for="a last acknowledged write"
        )
    primary = cluster.runtime.endpoint(support.primary_of(cluster))
    ledger.read_back(*queries.read_ledger(primary, accounts.admin, spec.database))
    found = measure(ledger)
    queries.drop_ledger(primary, accounts.admin, spec.database)
    print(f"{shop.runtime}: {found.acknowledged_writes} writes, longest gap {found.longest_write_gap_seconds:.2f} s")
    assert found.acknowledged_writes > 20
    assert (found.lost, found.unexpected) == ((), ())
    assert found.longest_write_gap_seconds is not None
    assert found.longest_write_gap_seconds < OUTAGE_SECONDS


# Each class of parameter is raised and lowered again.
CHANGES: tuple[dict[str, str | None], ...] = (
    {"max_connections": "120", "max_worker_processes": "6", "work_mem": "8MB", "shared_buffers": "24MB"},
    {"max_connections": None, "max_worker_processes": None, "work_mem": None, "shared_buffers": None},
)
DEFAULTS = {"max_connections": "100", "max_worker_processes": "8", "work_mem": "4MB", "shared_buffers": "128MB"}


def test_parameter_changes_cost_at_most_a_switchover(shop: Shop) -> None:
    for number, asked in enumerate(CHANGES):
        shop.set_parameters(**asked)
        print(asked)
        plan: list[str] = []
        with clients(shop):
            if number == 0:
                before = shop.start_times()
                assert named(shop.up(), "restart-needed")
                assert shop.start_times() == before, "without consent nothing is restarted"
            assert shop.up(lambda lines, plan=plan: bool(plan.extend(lines)) or True).health is Health.HEALTHY  # type: ignore[misc]
        for name, value in asked.items():
            assert shop.setting_values(name) == {value or DEFAULTS[name]}, name
            assert any(line.startswith(f"{name} ") for line in plan) is (name != "work_mem"), plan
        for standby in shop.cluster.engine.observe().standbys:
            paused = support.sql(shop.cluster, standby.name, "SELECT pg_get_wal_replay_pause_state()")
            assert paused == [("not paused",)]
    before = shop.start_times()
    shop.up(consent_not_expected)
    assert shop.start_times() == before, "a second up changes nothing"
    audit = "\n".join(shop.events())
    assert "reload settings: work_mem 4MB → 8MB on db1, db2" in audit
    assert "restart --rolling: " in audit
    assert "max_connections 120 → " in audit


def test_reloadable_setting_needs_no_restart_or_confirmation(shop: Shop) -> None:
    before = shop.start_times()
    shop.set_parameters(log_min_duration_statement="2s")
    assert shop.up(consent_not_expected).health is Health.HEALTHY
    assert shop.setting_values("log_min_duration_statement") == {"2s"}
    shop.set_parameters(log_min_duration_statement=None)
    shop.up(consent_not_expected)
    assert shop.setting_values("log_min_duration_statement") == {"1s"}
    assert shop.start_times() == before


def test_pending_restart_is_reported_without_terminal(shop: Shop) -> None:
    before, (now,) = shop.start_times(), shop.setting_values("max_locks_per_transaction")
    shop.set_parameters(max_locks_per_transaction="80")
    done = shop.haop("up")
    assert done.code == 0, done.err
    assert f"max_locks_per_transaction {now} → 80 on db1, db2" in done.err
    assert "restart-needed" in shop.haop("up", "--json").out
    assert shop.start_times() == before
    shop.set_parameters(max_locks_per_transaction=None)
    assert not named(shop.up(consent_not_expected), "restart-needed")


def test_invalid_setting_is_refused_without_changes(shop: Shop) -> None:
    conf = shop.root / "stack/postgresql.conf"
    before, text = shop.start_times(), conf.read_text()
    shop.set_parameters(checkpoint_timeout="lots")
    with pytest.raises(Refused, match="checkpoint_timeout"):
        shop.up(consent_given)
    assert conf.read_text() == text
    shop.set_parameters(checkpoint_timeout=None)
    assert shop.start_times() == before


@pytest.mark.parametrize("command", ["up", "restart"])
def test_shared_buffers_beyond_the_machine_stop_no_node(shop: Shop, command: str) -> None:
    config, before = shop.root / "haop.toml", shop.start_times()
    kept = config.read_text()
    shop.set_parameters(shared_buffers="4000GB")
    done = shop.haop(command, "--yes")
    config.write_text(kept)
    assert (done.code, "shared_buffers under [postgres.parameters]" in done.err) == (2, True), done.err
    assert shop.start_times() == before


def test_setting_that_prevents_startup_spares_primary(shop: Shop) -> None:
    primary = support.primary_of(shop.cluster)
    before = shop.start_times()[primary]
    config = shop.root / "haop.toml"
    kept = config.read_text()
    shop.set_parameters(huge_pages="on", huge_page_size="8MB")  # neither x86-64 nor ARM has such pages
    with pytest.raises(HaopError, match=r"db\d ended: "):
        shop.up(consent_given)
    assert shop.start_times()[primary] == before
    config.write_text(kept)
    assert shop.up(consent_given).health is Health.HEALTHY
    assert shop.start_times()[primary] == before


def accepts(shop: Shop, node: str, login: Login) -> bool:
    try:
        support.connect(shop.cluster, node, login).close()
    except psycopg.OperationalError as error:
        if "password authentication failed" not in str(error):
            raise
        return False
    return True


def logins(shop: Shop) -> list[Login]:
    """The logins of the superuser, the application's owner and the monitor, from the current .env."""
    cluster, own = shop.cluster, shop.cluster.secrets
    admin = cluster.accounts.admin
    return [admin, cluster.accounts.application, replace(admin, user=own.monitor_user, password=own.monitor_password)]


def rotate_passwords(shop: Shop) -> None:
    for key in PASSWORDS:
        shop.edit(".env", rf"^{key}_PASSWORD=.*", f"{key}_PASSWORD={secrets.token_urlsafe(12)}")
    support.add_special_characters(shop.root)


def test_up_applies_new_passwords_from_env(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    old, before = logins(shop), shop.start_times()
    rotate_passwords(shop)
    # Kill `up` when it has changed only the superuser's password, then change all passwords again.
    with monkeypatch.context() as patched:
        patched.setattr("haop.core.engines.primary_setup._remember", _killed)
        with pytest.raises(KeyboardInterrupt):
            shop.up(consent_not_expected)
    rotate_passwords(shop)
    assert shop.up(consent_not_expected).health is Health.HEALTHY
    assert shop.start_times() == before
    for node in before:
        assert [accepts(shop, node, login) for login in (*logins(shop), *old)] == [True] * 3 + [False] * 3
    secret = [line.split("=")[1] for line in (shop.root / ".env").read_text().splitlines() if "_PASSWORD=" in line]
    audit = "\n".join(shop.events())
    assert "change passwords: postgres" in audit
    assert "change passwords: " in audit
    assert not [password for password in secret if password in audit]
    assert (shop.cluster.project.records / "secrets/superuser_password").stat().st_mode & 0o777 == 0o600


def _killed(*_: object) -> None:
    raise KeyboardInterrupt


def test_up_applies_passwords_changed_while_cluster_was_down(shop: Shop) -> None:
    old = logins(shop)
    down(shop.cluster, Quiet(), volumes=False, report=print)
    rotate_passwords(shop)
    assert shop.up(consent_not_expected).health is Health.HEALTHY, "every node starts with them"
    standby = support.standby_of(shop.cluster)
    shop.cluster.runtime.stop(standby)
    support.delete_data(shop.cluster, standby)
    assert shop.up(consent_not_expected).health is Health.HEALTHY, "and a new one is cloned with them"
    for node in shop.start_times():
        assert [accepts(shop, node, login) for login in (*logins(shop), *old)] == [True] * 3 + [False] * 3


def add_node(shop: Shop, name: str) -> None:
    port = support.free_ports(1)
    shop.edit("haop.toml", r"^\[objectives\]", f'[[nodes]]\nname = "{name}"\nport = {port}\n\n[objectives]')


def remove_node(shop: Shop, name: str) -> None:
    shop.edit("haop.toml", rf'^\[\[nodes\]\]\nname = "{name}"\nport = .*\n\n', "")


def slots(shop: Shop, node: str) -> set[object]:
    return {name for (name,) in support.sql(shop.cluster, node, "SELECT slot_name FROM pg_replication_slots")}


def test_a_node_is_added_and_removed(shop: Shop) -> None:
    before = shop.start_times()
    add_node(shop, "db-3")
    found = shop.up(consent_not_expected)
    assert found.health is Health.HEALTHY
    assert len(shop.start_times()) == 3
    assert {name: at for name, at in shop.start_times().items() if name in before} == before
    old = support.primary_of(shop.cluster)
    kept = (shop.root / "haop.toml").read_text()

    # Remove the primary from haop.toml: nothing changes, and no second primary is promoted.
    remove_node(shop, old)
    stack = (shop.root / "stack/node.sh").read_text()
    for attempt in (
        lambda: shop.up(consent_given, prune=True),
        lambda: failover.plan(shop.cluster, None),
        lambda: failover.execute(shop.cluster, None, lambda _event, _node: None),
    ):
        with pytest.raises(Refused, match=f"{old} is the primary, but is not in haop.toml") as refused:
            attempt()
        assert "haop switchover" in str(refused.value.hint)
    assert (shop.root / "stack/node.sh").read_text() == stack
    (shop.root / "haop.toml").write_text(kept)

    # Remove a standby.
    remove_node(shop, "db-3")
    (left,) = named(shop.up(consent_not_expected), "not-in-haop-toml")
    assert left.node == "db-3"
    assert "--prune" in str(left.hint)
    done = shop.haop("up", "--prune")
    assert done.code == 2, "no terminal to confirm on"
    assert "remove db-3" in done.err
    assert "db_3" in slots(shop, old)
    assert shop.haop("up", "--prune", "--yes").code == 0
    assert shop.cluster.runtime.orphans() == []
    assert not [node for node in before if "db_3" in slots(shop, node)]
    assert any(event.startswith("up: ") and "removed db-3" in event for event in shop.events())
    assert not support.processes_in(shop.root / ".haop/local/db-3")


def test_up_changes_owner_and_database(shop: Shop) -> None:
    cluster = shop.cluster
    primary = support.primary_of(cluster)
    with support.connect(cluster, primary, cluster.accounts.application) as link:
        link.execute("DROP TABLE IF EXISTS kept")
        link.execute("CREATE TABLE kept AS SELECT 42 AS answer")
    former = cluster.project.spec
    shop.edit("haop.toml", r'^owner = "\w+"', 'owner = "keeper"')
    assert shop.up(consent_not_expected).health is Health.HEALTHY
    with support.connect(shop.cluster, primary, shop.cluster.accounts.application) as link:
        assert link.execute("SELECT answer FROM kept").fetchall() == [(42,)], "the new owner has what is there"
        link.execute("ALTER TABLE kept ADD added int")
    shop.edit("haop.toml", r'^(\[database\]\nname =) "\w+"', r'\1 "other"')
    assert shop.up(consent_not_expected).health is Health.HEALTHY
    owners = "SELECT datname, pg_get_userbyid(datdba) FROM pg_database WHERE datname IN ('shop', 'other') ORDER BY 1"
    assert support.sql(shop.cluster, primary, owners) == [("other", "keeper"), ("shop", "keeper")]
    assert support.sql(shop.cluster, primary, "SELECT answer FROM kept", database="shop") == [(42,)]
    assert {"change database: owner of database shop: shop → keeper", "change database: created database other"} <= set(
        shop.events()
    )
    shop.edit("haop.toml", r'^owner = "\w+"', f'owner = "{former.owner}"')
    shop.edit("haop.toml", r'^(\[database\]\nname =) "\w+"', rf'\1 "{former.database}"')


def test_up_switches_between_sync_and_async(shop: Shop) -> None:
    for durability, wanted in (("sync", True), ("async", False)):
        shop.edit("haop.toml", r'^durability = "\w+"', f'durability = "{durability}"')
        assert shop.up(consent_not_expected).health is Health.HEALTHY
        if wanted:
            with clients(shop):
                restart.rolling(shop.cluster, Quiet())
        primary = support.primary_of(shop.cluster)
        standby = support.standby_of(shop.cluster)
        ((names,),) = support.sql(shop.cluster, primary, "SHOW synchronous_standby_names")
        assert str(names).replace('"', "") == (f"ANY 1 ({standby})" if wanted else "")


def test_up_changes_passwords_of_a_sync_cluster_whose_standby_is_down(shop: Shop) -> None:
    shop.edit("haop.toml", r'^durability = "\w+"', 'durability = "sync"')
    shop.up(consent_not_expected)
    shop.cluster.runtime.stop(support.standby_of(shop.cluster))
    rotate_passwords(shop)
    assert shop.up(consent_not_expected).health is Health.HEALTHY
    shop.edit("haop.toml", r'^durability = "\w+"', 'durability = "async"')


def test_port_change_of_running_node_is_refused(shop: Shop) -> None:
    old = shop.cluster.project.spec.node("db2").port
    shop.edit("haop.toml", rf"^port = {old}$", f"port = {support.free_ports(1)}")
    with pytest.raises(Refused, match=f"db2 runs on port {old}; haop.toml says"):
        shop.up(consent_given)
    shop.edit("haop.toml", r'^name = "db2"\nport = .*', f'name = "db2"\nport = {old}')


def test_restart_single_all_and_rolling(shop: Shop) -> None:
    primary, standby = support.primary_of(shop.cluster), support.standby_of(shop.cluster)

    def restarted(*arguments: str) -> set[str]:
        before = shop.start_times()
        done = shop.haop("restart", *arguments)
        assert done.code == 0, done.err
        return {name for name, at in shop.start_times().items() if at != before[name]}

    assert restarted(standby) == {standby}, "a standby needs no confirmation"
    refused = [shop.haop("restart", *it) for it in ((primary,), (), ("--rolling",))]
    assert [done.code for done in refused] == [2, 2, 2]
    assert all("--yes" in done.err for done in refused)
    assert shop.haop("restart", "db9").code == 2
    assert shop.haop("restart", standby, "--rolling").code == 2
    assert restarted(primary, "--yes") == {primary}
    assert support.primary_of(shop.cluster) == primary
    shop.set_parameters(max_prepared_transactions="10")
    assert restarted("--yes") == {primary, standby}
    assert support.primary_of(shop.cluster) == primary
    assert shop.setting_values("max_prepared_transactions") == {"10"}
    shop.set_parameters(max_prepared_transactions=None)
    assert restarted("--yes") == {primary, standby}
    assert shop.setting_values("max_prepared_transactions") == {"0"}, "lowered in one go"
    with clients(shop):
        assert restarted("--rolling", "--yes") == {primary, standby}
    assert support.primary_of(shop.cluster) == standby
    shop.cluster.runtime.stop(primary)
    assert shop.haop("restart", primary).code == 2, "it does not run"
    assert shop.haop("restart", "--rolling", "--yes").code == 4, "not steady"
    events = shop.events()
    assert any(event.startswith("restart --rolling: ") for event in events)
