"""When one member of etcd may form a new cluster without an operator."""

from unittest.mock import Mock

import pytest

from haop.core.engines.patroni import etcd_quorum
from haop.core.engines.patroni.etcd_members import Member
from haop.errors import Refused
from haop.system.progress import NO_PROGRESS

URLS = {f"etcd-{host}": f"https://{host}:2380" for host in ("h1", "h2", "h3")}


def member(host, *, votes=True):
    return Member(id=host, name=host, url=URLS[f"etcd-{host}"], votes=votes)


@pytest.mark.parametrize(
    "listed",
    [
        [member("h1"), member("h2"), member("h3")],
        [member("h1"), member("h3")],
        [member("h1"), member("h2", votes=False), member("h3")],
    ],
    ids=["current", "before the last addition", "before the last promotion"],
)
def test_no_new_cluster_is_formed_while_most_hosts_are_silent_whatever_the_member_lists(monkeypatch, listed):
    nodes = Mock(**{"spec.voters": tuple(URLS), "hosts.orphan_finder.find.return_value": []})
    monkeypatch.setattr(etcd_quorum.etcd_members, "urls", lambda _: URLS)
    monkeypatch.setattr(etcd_quorum, "force_single_member", lambda *_: pytest.fail("a second cluster was formed"))
    with pytest.raises(Refused, match="etcd has no majority without h1 and h2"):
        etcd_quorum._recover(nodes, {"etcd-h3": Mock()}, {"etcd-h3": listed}, ["etcd-h3"], NO_PROGRESS)
