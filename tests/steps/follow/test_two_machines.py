"""The life of a cluster with a second machine, in short; `journeys/test_second_machine.py` has it on two hosts."""

import socket
import ssl
from contextlib import closing, suppress

import pytest

from haop.monitoring.alerts import alert_of
from haop.monitoring.snapshot import Sampler
from haop.steps.peer import channel
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.steps.follow.pair import ONLY_OWN_COMMITS, pair_in

pytestmark = pytest.mark.timeout(600)


def answer_to_a_stranger(pair, folder, *, has_certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    if has_certificate:
        channel.own_certificate(folder)
        context.load_cert_chain(folder / "link" / "own.crt", folder / "link" / "own.key")
    with socket.create_connection(("127.0.0.1", pair.port), 10) as plain, context.wrap_socket(plain) as session:
        with suppress(ssl.SSLError, ConnectionError):
            session.sendall(channel.encode_line({"ask": "hello"}))
            return session.recv(1024)
        return b""


def alerts_of(machine):
    """What the notifier would raise, before and after its slow checks."""
    with closing(Sampler(machine.cluster)) as sampler:
        early = sampler.snapshot().findings
        sampler.refresh_slow_metrics()
        return {alert.name for each in (*early, *sampler.snapshot().findings) if (alert := alert_of(each))}


@pytest.mark.ci
def test_follow_hand_over_lose_a_machine_and_get_it_back(folder):
    with pair_in(folder, parameters=ONLY_OWN_COMMITS) as pair:
        first, second = pair.first, pair.second
        pair.follow()
        first.write("followed")
        second.await_notes({"first", "followed"})
        assert "followed by" in first.haop("status")
        assert {answer_to_a_stranger(pair, folder, has_certificate=each) for each in (False, True)} == {b""}

        second.haop("promote", "--yes")
        second.write("handed over")
        first.await_notes(shared := {"first", "followed", "handed over"})

        stacks.docker("kill", second.container("guard"), second.container("link"))
        second.write("lost 1", "lost 2", "lost 3")
        stacks.docker("start", second.container("guard"))
        second.power_off()
        assert "--accept-loss" in first.transcript("promote", "--yes", code=2).stderr
        first.haop("promote", "--accept-loss", "--yes", code=2)
        with support.replaced_text(first.folder / "haop.toml", "[cluster\n"):
            assert "and has the commits up to 20" in first.haop("promote", "--accept-loss", answer="y", code=3)
        first.write("promoted")

        second.boot()
        stacks.docker("start", second.container("link"))
        second.await_finding("superseded")
        assert not second.takes_writes
        counted = "it has 3 commits that"
        wait_until(
            lambda: counted in second.await_finding("superseded")["message"], deadline=60, waiting_for="the count"
        )
        assert alerts_of(second) == {"HaopSuperseded", "HaopCommitsLost"}
        assert "this machine has 3 commits that the other one lacks" in second.transcript("follow", "--yes").stderr
        second.await_notes(shared | {"promoted"})
        assert "3 commits had not reached this machine" in first.await_finding("commits-lost")["message"]
