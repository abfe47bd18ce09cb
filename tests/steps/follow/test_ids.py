"""The promotion of a second machine issues no id of the lost one again."""

from tests import support
from tests.core.compose import stacks
from tests.core.postgres.orders import ORDERS, address, ledger, order
from tests.steps.follow.pair import pair_in


def test_a_hand_over_skips_no_id_and_a_promotion_with_a_loss_issues_none_twice(folder):
    with pair_in(folder) as pair, ledger() as clients:
        first, second = pair.first, pair.second
        support.sql(first.cluster, "db1", ORDERS, database="shop")
        pair.follow()
        second.haop("promote", "--yes")
        assert order(second.cluster, "db1") == 1
        second.write("handed over")
        first.await_notes({"first", "handed over"})

        stacks.docker("kill", second.container("guard"), second.container("link"))
        clients.start("source", second.cluster.accounts.application, [address(second.cluster, "db1")])
        clients.start("follower", first.cluster.accounts.application, [address(first.cluster, "db1")])
        clients.await_writes(["source"])
        stacks.docker("start", second.container("guard"))
        second.power_off()

        done = first.transcript("promote", "--accept-loss", answer="y", code=3)

        clients.await_writes(["follower"])
        assert clients.issued_twice() == []
        assert "each sequence skips up to 100,000 ids ahead" in done.stdout + done.stderr
