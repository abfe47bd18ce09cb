"""What must not hold a promotion up: a failed copy once the source has stopped, or a change that does not work here."""

from unittest.mock import MagicMock, Mock

import pytest

from haop.core.project import CONFIG, ENV, config_file, load, toml_text
from haop.core.state.records import pairing
from haop.core.state.records.pairing import BASE_FILES, PEER_FILES, Pairing, Stage
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.application_report import FileSyncStatus
from haop.steps.follow import (
    config_merge,
    hand_over,
    last_changes,
    peer_files,
    promotion,
    promotion_plan,
    running_promotion,
)
from haop.steps.follow.hand_over import HandOver
from haop.steps.follow.promotion_plan import PromotionKind, PromotionPlan
from haop.system.progress import NO_PROGRESS
from tests import support

pytestmark = pytest.mark.quick


@pytest.fixture
def cluster(folder):
    made = support.make_project(folder / "shop")
    pairing.write(made.project.records, Pairing(stage=Stage.FOLLOWER, peer="first"))
    return made


def test_copy_that_fails_after_the_source_has_stopped_does_not_keep_the_database_down(cluster, monkeypatch):
    def run(cluster, chosen, operator, _before):
        assert HandOver(cluster, chosen, operator).run(Mock())
        pairing.write(cluster.project.records, Pairing(stage=Stage.SOURCE, peer="first", term=1))
        return Mock(failure=None)

    full, operator = HaopError("not all files were copied"), MagicMock()
    monkeypatch.setattr(hand_over.synced_mounts, "read_if_enabled", bool)
    monkeypatch.setattr(
        hand_over.containers, "sync_now", Mock(side_effect=[FileSyncStatus(term=0, since=0), full, full])
    )
    monkeypatch.setattr(HandOver, "_require_all_mounts", Mock())
    monkeypatch.setattr(HandOver, "_catch_up", Mock())
    monkeypatch.setattr(HandOver, "_stop_writes", Mock())
    monkeypatch.setattr(promotion, "ask_peer", lambda *_: {"has_yielded": True})
    monkeypatch.setattr(promotion.outage, "causes", lambda _cluster: [])
    monkeypatch.setattr(promotion, "_run", run)
    with pytest.raises(HaopError, match="not all files") as raised:
        promotion.run(cluster, PromotionPlan(PromotionKind.PLANNED, "first"), operator)
    assert raised.value.__notes__ == ["the database runs again, on this machine"]
    assert "the last files of first may be missing" in operator.warn.call_args.args[0]


@pytest.mark.parametrize(("stage", "is_announced"), [(Stage.FOLLOWER, True), (Stage.PROMOTING, False)])
def test_resumed_promotion_lets_the_link_wait_for_news(tmp_path, monkeypatch, stage, is_announced):
    pairing.write(tmp_path, Pairing(stage=stage, peer="first"))
    monkeypatch.setattr(last_changes, "apply_pending", lambda cluster, _progress: cluster)
    monkeypatch.setattr(promotion, "_run", lambda *_: running_promotion.exists(tmp_path))
    chosen = PromotionPlan(PromotionKind.RESUME if stage.claims_writes else PromotionKind.ALONE, "first")
    assert promotion.run(Mock(project=Mock(records=tmp_path)), chosen, Mock()) is is_announced


def test_silence_is_confirmed_by_one_request(cluster, monkeypatch):
    monkeypatch.setattr(promotion_plan, "ask_peer", Mock(side_effect=[ConnectionFailed("no route"), {}]))
    promotion_plan.require_still_silent(cluster)
    with pytest.raises(Refused, match="first answers again"):
        promotion_plan.require_still_silent(cluster)


@pytest.mark.parametrize("has_setting", [False, True])
def test_service_that_cannot_be_created_costs_neither_promotion_nor_durability(cluster, monkeypatch, has_setting):
    def apply(wanted, _progress, *, restart):
        config_file.save_edits(wanted.project)
        if wanted.project.spec.endpoint:
            raise HaopError("no image")
        return wanted

    project = cluster.project
    text = toml_text.with_key(project.config, "cluster", "durability", "sync")
    text = toml_text.with_key(text, "endpoint", "port", 6400)
    if has_setting:
        text = toml_text.with_key(text, "postgres.parameters", "work_mem", "9MB")
    peer_files.write(project.records, BASE_FILES, {CONFIG: project.config, ENV: project.text(ENV)})
    peer_files.write(project.records, PEER_FILES, {CONFIG: text, ENV: project.text(ENV)})
    monkeypatch.setattr(last_changes, "_apply", apply)
    changes = config_merge.pending(project)
    result = last_changes._apply_what_starts(cluster, changes, changes.parts, NO_PROGRESS)
    for each in (result.project, load(project.root)):
        assert (each.whole.spec.durability, each.whole.spec.endpoint) == ("sync", None)
