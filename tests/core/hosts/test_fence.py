"""The cut of `fast_failover` against a real kernel, in a network namespace of its own. No server is started."""

import multiprocessing
import socket
from concurrent.futures import ProcessPoolExecutor
from ctypes import CDLL

from haop.agent.fence import Fence
from haop.agent.votes import Term
from haop.system.programs import run
from haop.system.waiting import wait_until
from tests.conftest import require_hosts

TERM = Term("db1", 7, 3, "127.0.0.2", 5432, 8008)
CLONE_NEWNET = 0x40000000


def reaches_leader():
    with socket.socket() as client:
        return client.connect_ex((TERM.address, TERM.port)) == 0


def tables():
    return len(run(("nft", "list", "tables")).stdout.splitlines())


def reload_the_firewall_during_a_cut():
    assert CDLL(None).unshare(CLONE_NEWNET) == 0
    run(("ip", "link", "set", "lo", "up"))
    fence = Fence("shop-1", api_port=8008, etcd_port=2379)
    with socket.create_server((TERM.address, TERM.port)):
        assert reaches_leader()
        fence.cut(TERM)
        wait_until(lambda: tables() == 2, deadline=30, waiting_for="both tables")
        run(("nft", "flush", "ruleset"))
        assert (reaches_leader(), tables()) == (False, 1)
        fence.restore()
        assert (reaches_leader(), tables()) == (False, 2)
        fence.lift()
        fence.restore()
        assert (reaches_leader(), tables()) == (True, 0)


def test_cut_has_no_gap_at_a_reload_of_the_firewall_and_ends_when_it_is_lifted():
    require_hosts()
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as child:
        child.submit(reload_the_firewall_during_a_cut).result()
