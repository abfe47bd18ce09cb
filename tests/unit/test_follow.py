"""The roles of two machines, the settings that pass between them, and what `haop status` says of them."""

import itertools
import tomllib
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from haop.core.state.records.pairing import Contact, Pairing, Position, Report, Stage
from haop.errors import Refused
from haop.steps.follow import config_merge, divergence, findings, roles
from haop.steps.follow.remote import Remote

AT = Position(system="1", version=180001, timeline=1, lsn=2**26, is_streaming=True)
BASE = '[cluster]\nname = "shop"\ndurability = "async"\n\n[postgres.parameters]\nwork_mem = "4MB"\n'


@pytest.mark.parametrize(("ours", "theirs"), [*itertools.product(Stage, Stage)])
def test_only_a_higher_term_that_takes_writes_fences(ours, theirs):
    own = Pairing(stage=ours, peer="other", term=1)
    assert {roles.after_contact(own, Report(stage=theirs, term=term)) for term in (0, 1)} == {own}
    after = roles.after_contact(own, Report(stage=theirs, term=2))
    assert not after.stage.claims_writes if theirs.claims_writes else after == own


@pytest.mark.parametrize(("is_lossless", "stage"), [(True, Stage.FOLLOWER), (False, Stage.DEMOTED)])
def test_cluster_that_has_yielded_follows_only_if_its_last_record_has_arrived(is_lossless, stage):
    theirs = Report(stage=Stage.SOURCE, term=1, is_lossless=is_lossless)
    assert roles.after_contact(Pairing(stage=Stage.YIELDED, peer="other"), theirs).stage is stage


def test_changes_of_the_source_arrive_and_those_of_the_follower_stay():
    own = BASE.replace('"shop"', '"shop-follower"').replace('"4MB"', '"1MB"  # less memory')
    theirs = BASE.replace("async", "sync").replace("4MB", "8MB") + '"auto_explain.log_analyze" = "on"\n\n[notify]\n'
    text = config_merge.merged_config(BASE, own, theirs)
    assert "# less memory" in text
    assert tomllib.loads(text) == {
        "cluster": {"name": "shop-follower", "durability": "sync"},
        "postgres": {"parameters": {"work_mem": "1MB", "auto_explain.log_analyze": "on"}},
        "notify": {},
    }


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("random_page_cost = 1.1", "random_page_cost = 1.5"),
        ("log_temp_files = -1", "log_temp_files = 0"),
        ("auto_explain.sample_rate = 0.1", "auto_explain.sample_rate = 0.5"),
        ('[compose]\ndns = [\n  "a",  # first\n]', '[compose]\ndns = [\n  "a",  # first\n  "b",\n]'),
        ('[[databases]]\nname = "a"\n\nowner = "b"', '[[databases]]\nname = "a"\n\nowner = "c"'),
    ],
)
def test_a_changed_value_of_any_form_arrives(old, new):
    text = config_merge.merged_config(f"{BASE}{old}\n", f"{BASE}{old}  # mine\n", f"{BASE}{new}\n")
    assert text == f"{BASE}{new}  # mine\n"


def test_own_keys_stay_if_the_source_has_only_dotted_ones_left():
    text = config_merge.merged_config(
        BASE, f"{BASE}jit = false\n", BASE.replace('work_mem = "4MB"', "cron.log_run = true")
    )
    assert tomllib.loads(text)["postgres"]["parameters"] == {"jit": False, "cron": {"log_run": True}}


def test_passwords_arrive_but_not_the_cluster_id():
    base = "CLUSTER_ID=a\nA_PASSWORD=old\nGONE=1\nOWN=1\n"
    own, theirs = base.replace("OWN=1", "OWN=2"), "CLUSTER_ID=b\nA_PASSWORD='n\\1ew'\nOWN=3\nNEW=1\n"
    merged = config_merge.merged_variables(base, own, theirs)
    assert merged.split() == ["CLUSTER_ID=a", "A_PASSWORD='n\\1ew'", "OWN=2", "NEW=1"]


@pytest.mark.parametrize(
    ("follower", "source", "silent", "code", "hint"),
    [
        (AT, AT, 21, "source-silent", "haop promote --accept-loss"),
        (AT, None, 0, "source-no-primary", "haop up"),
        (AT, replace(AT, system="2"), 0, "follower-broken", "haop promote --accept-loss"),
        (AT, replace(AT, system="2", version=190000), 0, "follower-broken", "haop follow"),
        (
            replace(AT, is_streaming=False),
            replace(AT, lsn=2**28, oldest_wal=2**27),
            0,
            "follower-broken",
            "rebuild db1",
        ),
        (AT, replace(AT, version=180002), 0, "versions-differ", "haop follow"),
    ],
)
def test_finding_of_a_follower_names_its_command(follower, source, silent, code, hint):
    own, theirs = Report(stage=Stage.FOLLOWER, term=0, position=follower), Report(stage=Stage.SOURCE, term=0)
    contact = Contact(at=100, peer="first", own=own, theirs=replace(theirs, position=source), seen_at=100 - silent)
    (found,) = findings.findings(Pairing(stage=Stage.FOLLOWER, peer="first", url="ssh://first/x"), contact, 100, "db1")
    assert (found.code, hint in found.hint) == (code, True)


@pytest.mark.parametrize(
    ("facts", "codes"),
    [
        ({"lag_bytes": 2**26, "lag_seconds": 2}, []),
        ({"lag_bytes": 2**26, "lag_seconds": 7}, ["follower-lagging"]),
        ({"broken_at": 95}, []),
        ({"broken_at": 79}, ["follower-broken"]),
    ],
)
def test_a_moment_of_lag_or_without_a_stream_is_no_finding(facts, codes):
    theirs = Report(stage=Stage.FOLLOWER, term=0, position=replace(AT, is_streaming="broken_at" not in facts))
    own = Report(stage=Stage.SOURCE, term=0, position=AT)
    contact = Contact(at=100, peer="second", own=own, theirs=theirs, seen_at=100, **facts)
    found = findings.findings(Pairing(stage=Stage.SOURCE, peer="second"), contact, 100, "db1")
    assert [each.code for each in found] == codes


@pytest.mark.parametrize(
    "url", ["first", "first:/srv", "ssh://first", "ssh://-oX/a", "ssh://u:secret@h/a", "ssh://h:0/a"]
)
def test_other_forms_of_a_source_are_refused_and_not_repeated(url):
    with pytest.raises(Refused) as refusal:
        Remote.parse(url)
    assert "secret" not in refusal.value.message


def test_a_follower_that_was_never_applied_has_no_data_whatever_its_adopted_folder_suggests(tmp_path):
    cluster = Mock(
        project=SimpleNamespace(
            state_directory=tmp_path / "home", records=tmp_path / ".haop", spec=Mock(nodes=[Mock()])
        )
    )
    assert not divergence.is_other_database(cluster, "7")
    cluster.engine.role_on_disk.assert_not_called()  # it needs stack/, which is not rendered yet
    cluster.project.records = cluster.project.state_directory
    assert divergence.has_data(cluster)


def test_lag_beyond_the_wal_of_the_source_is_not_blamed_on_the_network():
    own = Report(stage=Stage.SOURCE, term=0, position=replace(AT, lsn=2**28, oldest_wal=2**27))
    theirs = Report(stage=Stage.FOLLOWER, term=0, position=AT)
    contact = Contact(at=100, peer="second", own=own, theirs=theirs, seen_at=100, lag_bytes=2**28, lag_seconds=600)
    (found,) = findings.findings(Pairing(stage=Stage.SOURCE, peer="second"), contact, 100, "db1")
    assert found.hint.endswith("clone it again: on second: haop rebuild db1")
    assert "network" not in found.hint
