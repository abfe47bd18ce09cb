"""Which password the application's role has after a promotion and a later `haop up`; and the wait at boot."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.clients.postgres import roles
from haop.core.accounts import Accounts
from haop.core.project import CONFIG, ENV
from haop.core.state.records import pairing
from haop.core.state.records.pairing import BASE_FILES, PEER_FILES, Pairing, Stage
from haop.core.state.records.passwords import HELD_PASSWORDS
from haop.steps.adoption import passwords as of_application
from haop.steps.adoption.records import AGREED_PASSWORDS
from haop.steps.follow import config_merge, passwords, peer_files, running_promotion
from haop.steps.follow.exchange import Exchange

pytestmark = pytest.mark.quick


def files(password):
    return {CONFIG: "", ENV: f"DATABASE_PASSWORD={password}\nREDIS_PASSWORD={password}\n"}


def adopted(records, password):
    application = SimpleNamespace(service="db", shares_machine=True)
    spec = Mock(owner="shop", roles=(), application=application, password_key=lambda _: "DATABASE_PASSWORD")
    project = Mock(spec=["records"], records=records, root=records, tls=records)
    project.spec = spec
    values = {f"{each}_USER": each for each in ("MONITOR", "REPLICATION", "REWIND")} | {"DATABASE_PASSWORD": password}
    secrets = Mock(values=values, admin_user="postgres", admin_password="admin", database_password=password)
    return Mock(project=project, secrets=secrets, accounts=Accounts(project, secrets))


# Each letter is a password. `env` has those of the source's `.env`, in their order.
@pytest.mark.parametrize(
    ("data", "env", "stack", "held", "result"),
    [
        pytest.param("b", "a", "a", "", "b", id="stale files"),
        pytest.param("b", "a", "ab", "", "b", id="old container"),
        pytest.param("b", "a", "", "", "b", id="kept elsewhere"),
        pytest.param("b", "ab", "a", "", "b", id="only .env has arrived"),
        pytest.param("c", "ab", "b", "", "c", id="changed again without .env"),
        pytest.param("c", "a", "b", "b", "c", id="way back"),
        pytest.param("c", "ac", "b", "b", "c", id="way back with .env"),
        pytest.param("b", "abc", "ac", "", "c", id="second change not replayed"),
        pytest.param("a", "ab", "a", "", "a", id="the application has not changed yet"),
    ],
)
def test_no_password_is_set_back(tmp_path, monkeypatch, *, data, env, stack, held, result):
    server = {"shop": data}
    monkeypatch.setattr(roles, "verifiers", lambda *_: dict(server))
    monkeypatch.setattr(roles, "password_matches", lambda verifier, _, password: verifier == password)
    monkeypatch.setattr(roles, "ensure_passwords", lambda _, wanted: server.update(wanted) or [])
    monkeypatch.setattr(of_application.sessions, "on_primary", nullcontext)
    monkeypatch.setattr(of_application, "application_passwords", lambda _: [*stack])
    for password in env:
        peer_files.record_earlier_passwords(tmp_path, PEER_FILES, files(password))
        peer_files.write(tmp_path, PEER_FILES, files(password))
    if held:
        (tmp_path / "secrets").mkdir()
        HELD_PASSWORDS.write(tmp_path, {"shop": held})
        AGREED_PASSWORDS.write(tmp_path, {"shop": env[0]})
    cluster = passwords.reconcile(adopted(tmp_path, env[-1]), None)
    for may_set in (True, False, True):
        of_application.reconcile(cluster, may_set=may_set)
        assert server == {"shop": result}
    stack = "z"  # the way out for an operator who does not know the present one
    of_application.reconcile(adopted(tmp_path, "z"), may_set=True)
    assert server == {"shop": "z"}


def test_former_source_takes_the_password_of_a_role_although_it_has_changed_that_itself(tmp_path):
    pairing.write(tmp_path, Pairing(stage=Stage.FOLLOWER, peer="second"))
    peer_files.write(tmp_path, BASE_FILES, files("a"))
    peer_files.write(tmp_path, PEER_FILES, files("c"))
    changes = config_merge.pending(SimpleNamespace(records=tmp_path, config="", text=files("b").get))
    assert changes.variables.change(files("b")[ENV]) == "DATABASE_PASSWORD=c\nREDIS_PASSWORD=b\n"


def test_recorded_promotion_waits_for_news_unless_its_command_runs(tmp_path):
    pairing.write(tmp_path, own := Pairing(stage=Stage.PROMOTING, peer="first", term=1))
    exchange = Exchange(tmp_path, tmp_path, None, own)
    assert exchange.role == "undecided"
    with running_promotion.announced(tmp_path):
        assert exchange.role == "source"
    assert exchange.role == "undecided"
