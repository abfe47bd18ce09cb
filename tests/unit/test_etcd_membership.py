"""The order in which members leave and join etcd."""

import pytest

from haop.core.engines.patroni.etcd_members import Member, changes
from haop.errors import Refused

H1, H2, H3, H4, H5 = (Member(str(n), f"h{n}", f"https://10.0.0.{n}:2380") for n in range(1, 6))
THREE = [H1, H2, H3]
MOVED = H3._replace(url="https://10.0.0.9:2380")
LEARNER = H4._replace(name="", votes=False, started=False)


def steps(members, wanted, *, dead=(), blank=(), silent=()):
    urls = {f"etcd-{member.name}": member.url for member in wanted}
    return changes(members, urls, blank=blank, silent=silent, alive=[each for each in members if each not in dead])


@pytest.mark.parametrize(
    ("members", "wanted", "state", "expected"),
    [
        (THREE, THREE, {}, []),
        (THREE, THREE, {"dead": [H3], "silent": ["etcd-h3"]}, []),
        (THREE, THREE, {"dead": [H3], "blank": ["etcd-h3"]}, [H3, "etcd-h3"]),
        (THREE, [H1, H2, H4], {}, ["etcd-h4", H3]),
        (THREE, [H1, H2, H4], {"dead": [H3]}, [H3, "etcd-h4"]),
        (THREE, [H1, H2, MOVED], {}, [H3, "etcd-h3"]),
        (THREE, [*THREE, H4, H5], {}, ["etcd-h4", "etcd-h5"]),
        ([*THREE, H4, H5], THREE, {}, [H4, H5]),
        ([*THREE, LEARNER], [H1, H2, H4], {"dead": [LEARNER]}, [LEARNER, "etcd-h4", H3]),
        ([H1], THREE, {"silent": ["etcd-h3"]}, ["etcd-h2"]),
    ],
)
def test_one_member_changes_at_a_time(members, wanted, state, expected):
    assert steps(members, wanted, **state) == expected


def test_member_removal_that_would_lose_quorum_is_refused():
    with pytest.raises(Refused, match="on h3, etcd would have no majority"):
        steps(THREE, [H1, H2, MOVED], dead=[H2], silent=["etcd-h2"])


def test_member_is_not_moved_to_an_unreachable_host():
    with pytest.raises(Refused, match="on h3 stays"):
        steps(THREE, [H1, H2, MOVED], silent=["etcd-h3"])
