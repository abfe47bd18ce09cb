"""The nftables rules of a drill's partition, and the containers that a drill kills."""

import json
import re
from types import SimpleNamespace

import pytest

from haop.agent import fault

FAULT = {"project": "shop", "self": "drill", "seconds": 60, "cut": [], "sends": False, "ssh": 2222, "kill": []}


@pytest.mark.parametrize(("sends", "verdict"), [(False, "drop"), (True, "accept")])
def test_partition_expires_and_leaves_ssh_open(sends, verdict):
    rules = fault.partition_rules(FAULT | {"cut": ["192.0.2.1", "2001:db8::/32", "198.51.100.0/24"], "sends": sends})
    assert re.findall(r"set (\w+) .*elements = \{ (.*?) \}", rules) == [
        ("others4", "192.0.2.1 timeout 60s, 198.51.100.0/24 timeout 60s"),
        ("others6", "2001:db8::/32 timeout 60s"),
    ]
    assert re.findall(r"(?m)^ +((?:tcp|ip6?) .*)", rules) == [
        "tcp dport 2222 accept",
        "ip saddr @others4 drop",
        "ip6 saddr @others6 drop",
        "tcp sport 2222 accept",
        f"ip daddr @others4 {verdict}",
        f"ip6 daddr @others6 {verdict}",
    ]


@pytest.mark.parametrize(("kill", "victims"), [(None, ["db1", "etcd"]), (["etcd"], ["etcd"]), ([], [])])
def test_victims_are_recorded_for_the_repair_and_exclude_the_own_container(tmp_path, monkeypatch, kill, victims):
    monkeypatch.setattr(fault, "KILLED", tmp_path / "killed.json")
    killed = []
    running = [
        SimpleNamespace(id=name, labels={fault.SERVICE: name}, kill=lambda name=name: killed.append(name))
        for name in ("db1", "drill", "etcd")
    ]
    fault.inject(FAULT | {"kill": kill}, SimpleNamespace(containers=SimpleNamespace(list=lambda **_: running)))
    assert killed == json.loads(fault.KILLED.read_text()) == victims
