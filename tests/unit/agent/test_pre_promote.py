"""When Patroni's `pre_promote` lets a promotion go on."""

import shlex
import subprocess
from unittest.mock import Mock

import pytest

from haop.agent import etcd, pre_promote
from haop.agent.transport import RequestFailed
from haop.core.engines.patroni import services

OWN, OTHER, NONE = {"leader": etcd.Entry("db1", 7)}, {"leader": etcd.Entry("db2", 9)}, {}
SILENT = RequestFailed()


@pytest.mark.parametrize("answers", [[OWN], [SILENT], [OTHER, OTHER, OWN], [NONE, SILENT, OTHER, OWN]])
def test_promotion_goes_on_only_after_the_last_answer(monkeypatch, answers):
    monkeypatch.setattr(pre_promote, "_PAUSE_SECONDS", 0)
    keys = Mock(**{"read.side_effect": answers})
    pre_promote.await_leader_key(keys, "db1")
    assert keys.read.call_count == len(answers)


def test_image_without_the_program_does_not_block_a_promotion(tmp_path):
    argv = shlex.split(services._PRE_PROMOTE.replace("/opt/haop", str(tmp_path)))
    assert subprocess.run(argv, check=False).returncode == 0


def test_member_on_the_nodes_own_host_is_asked_first():
    config = {
        "namespace": "/haop/",
        "scope": "shop",
        "restapi": {"connect_address": "10.0.0.1:8008"},
        "etcd3": {"hosts": ["10.0.0.11:2379", "10.0.0.1:2379"]},
    }
    assert etcd.Keys.of_patroni(config).members == ["https://10.0.0.1:2379", "https://10.0.0.11:2379"]
