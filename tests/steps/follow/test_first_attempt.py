"""A promotion needs no `haop up` before it, whatever was changed on the source, and sets no password back."""

import time

import pytest

from haop.clients.postgres import roles
from haop.core.project import ENV, env_file, toml_text
from haop.core.state.records import pairing
from haop.core.state.records.pairing import PEER_FILES
from haop.steps.follow import findings, peer_files
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.steps.follow.pair import ONLY_OWN_COMMITS, pair_in

pytestmark = pytest.mark.timeout(900)
KEYS = [f"{each}_PASSWORD" for each in ("POSTGRES", "DATABASE", "REPLICATION", "MONITOR", "REWIND")]


@pytest.fixture(scope="module")
def pair():
    parameters = {**ONLY_OWN_COMMITS, "track_commit_timestamp": "on"}
    with support.folder() as folder, pair_in(folder, parameters=parameters) as made:
        made.follow()
        yield made


def by_role(pair):
    return sorted((pair.first, pair.second), key=lambda machine: machine.cluster.project.spec.follows)


def sql(machine, statement):
    cluster = machine.cluster
    return support.sql(cluster, support.primary_of(cluster), statement)


def has_password(machine, role, password):
    ((verifier,),) = sql(machine, f"SELECT rolpassword FROM pg_authid WHERE rolname = '{role}'")
    return roles.password_matches(verifier, role, password)


def change_passwords(machine, changes):
    path = machine.folder / ENV
    path.write_text(env_file.with_values(path.read_text(), changes))


def with_parameters(text, **parameters):
    for name, value in parameters.items():
        text = toml_text.with_key(text, "postgres.parameters", name, value)
    return text


def test_hand_over_after_new_passwords_and_limits(pair):
    source, follower = by_role(pair)
    change_passwords(source, {key: f"new-{key}" for key in KEYS})
    config = source.folder / "haop.toml"
    config.write_text(with_parameters(config.read_text(), max_connections="150", max_prepared_transactions="5"))
    source.haop("up", "--yes")
    source.write("after the changes")
    expected, written = source.notes(), source.cluster.engine.observe().primary.server.lsn
    records = follower.cluster.project.records

    def has_replayed():
        here = pairing.read_contact(records).own.position
        return here and here.lsn >= written.position

    wait_until(has_replayed, deadline=90, pause=0.5, waiting_for="the follower to replay by itself")
    follower.haop("promote", "--yes")
    assert follower.notes() == expected
    assert has_password(follower, follower.cluster.project.spec.owner, "new-DATABASE_PASSWORD")
    assert sql(follower, "SHOW max_connections") == [("150",)]


def restart_with(machine, primary, *changes):
    for change in changes:
        sql(machine, f"ALTER SYSTEM {change}")
    stacks.docker("restart", machine.container(primary))
    wait_until(lambda: machine.takes_writes, deadline=60, pause=0.5, waiting_for="the restart")


def test_emergency_with_a_stopped_node_whose_wal_has_unknown_limits_and_passwords(pair):
    """Last: the loss stays open."""
    source, follower = by_role(pair)
    old = source.cluster
    primary, owner, records = support.primary_of(old), old.project.spec.owner, follower.cluster.project.records
    stacks.docker("stop", follower.container("guard"), follower.container("db1"))
    source.haop("guard", "pause")
    # Neither set of limits is enough to replay both records.
    restart_with(source, primary, "SET max_worker_processes = 20")
    restart_with(source, primary, "RESET max_worker_processes", "SET max_locks_per_transaction = 400")
    source.write("never replayed")
    expected = source.notes()
    with support.connect(old, primary, old.accounts.admin) as session:
        time.sleep(1)  # the question names whole seconds
        roles.ensure_passwords(session, {owner: "by hand", "postgres": "by hand"})
        ((last,),) = session.execute("SELECT extract(epoch FROM timestamp)::float8 FROM pg_last_committed_xact()")
    source.power_off()
    # As if the node had received all that, and had stopped before its replay.
    wal, copy = f"{old.project.spec.layout.data}/pg_wal", follower.folder.parent / "wal"
    stacks.docker("cp", f"{source.container(primary)}:{wal}", str(copy))
    stacks.docker("cp", f"{copy}/.", f"{follower.container('db1')}:{wal}")
    theirs = peer_files.read(records, PEER_FILES)
    unfit = with_parameters(theirs["haop.toml"], shared_buffers="8000GB", shared_preload_libraries="only_there")
    peer_files.write(records, PEER_FILES, {**theirs, "haop.toml": unfit})

    done = follower.try_haop("promote", "--accept-loss", answer="y")
    said = " ".join((done.stdout + done.stderr).split())
    assert findings.describe_last_commit(last) in said, said
    assert "a password that was retired" in said, said
    assert "change of postgres.parameters.shared_buffers" in said
    assert "only_there" not in (follower.folder / "haop.toml").read_text()
    assert follower.notes() == expected
    assert follower.cluster.engine.observe().standbys
    assert has_password(follower, owner, "by hand")
    assert "max_locks_per_transaction = 400" in said

    change_passwords(follower, {"DATABASE_PASSWORD": "by hand"})
    follower.try_haop("up")
    assert has_password(follower, "postgres", "by hand")
    assert {each["code"] for each in follower.status()["findings"] if each["severity"] == "error"} == {"commits-lost"}

    source.boot()
    source.await_finding("superseded")
    source.haop("follow", "--yes", code=3)
    assert [each["code"] for each in source.status()["findings"] if each["severity"] != "info"] == ["guard-paused"]
    assert source.cluster.engine.observe().streams("db1", from_elsewhere=True)
