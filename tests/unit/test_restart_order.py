"""The order in which nodes are restarted for settings, as a table of cases."""

import pytest

from haop.model.settings import PendingSetting, Restarts

NODES = frozenset({"db1", "db2"})
RAISED, LOWERED = PendingSetting("max_connections", "100", "200"), PendingSetting("max_worker_processes", "8", "4")
OTHER = PendingSetting("shared_buffers", "128MB", "64MB")


def restarts_for(*pending: PendingSetting, outdated: tuple[str, ...] = ()) -> Restarts:
    return Restarts(settings={"db1": pending, "db2": pending}, outdated=outdated)


@pytest.mark.parametrize(
    ("setting", "lowered"),
    [
        (PendingSetting("max_connections", "100", "200"), False),
        (PendingSetting("max_connections", "100", "50"), True),
        (PendingSetting("max_connections", "100", "0x20"), True),
        (PendingSetting("max_locks_per_transaction", "64", "63"), True),
        (PendingSetting("max_prepared_transactions", "10", "0"), True),
        (PendingSetting("max_wal_senders", "22", "10"), True),
        (PendingSetting("max_worker_processes", "8", "4"), True),
        (PendingSetting("max_connections", "100", "1e1"), False),  # not understood: the order that is always safe
        (PendingSetting("shared_buffers", "128MB", "64MB"), False),
        (PendingSetting("max_replication_slots", "22", "10"), False),  # a standby may have less of it
    ],
)
def test_lowered_hot_standby_parameter_is_detected(setting: PendingSetting, lowered: bool) -> None:
    assert setting.lowered is lowered


@pytest.mark.parametrize(
    ("waiting", "primary_first", "lowers", "anything"),
    [
        (restarts_for(), False, False, False),
        (restarts_for(RAISED), False, False, True),
        (restarts_for(OTHER), False, False, True),
        (restarts_for(LOWERED), True, True, True),
        (restarts_for(LOWERED, RAISED), False, True, True),
        (restarts_for(LOWERED, OTHER), False, True, True),
        (restarts_for(LOWERED, outdated=("db1", "db2")), False, True, True),
        (restarts_for(LOWERED, outdated=("web",)), True, True, True),
        (restarts_for(outdated=("web",)), False, False, True),
        (Restarts(settings={"db1": (), "db2": (LOWERED,)}), True, True, True),
    ],
)
def test_primary_restarts_first_only_if_all_parameters_are_lowered(
    waiting: Restarts, primary_first: bool, lowers: bool, anything: bool
) -> None:
    assert (waiting.primary_first(NODES), waiting.lowers, bool(waiting)) == (primary_first, lowers, anything)


def test_pending_restart_summary_names_parameters_values_and_nodes() -> None:
    waiting = Restarts(settings={"db1": (RAISED,), "db2": (RAISED, OTHER)}, outdated=("web",))
    assert waiting.nodes == ("db1", "db2")
    assert waiting.summary() == (
        "max_connections 100 → 200 on db1, db2",
        "shared_buffers 128MB → 64MB on db2",
        "created from an older stack/: web",
    )
