"""The owner's routines with PostgreSQL's settings and its log."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.journeys.twins import routines
from tests.journeys.twins.twin import Twin


def alter_system_then_crash(twin: Twin) -> None:
    """Raise a setting that a recovery needs too, restart, and kill the server."""
    _restart_with(twin, max_locks_per_transaction="256")
    routines.carry_edits(twin, "a failover would drop")
    twin.write("before the crash")
    routines.crash_server(twin)
    assert twin.eventually("sql 'SHOW max_locks_per_transaction'") == "256"


def change_setting_with_unlogged_table(twin: Twin) -> None:
    twin.run("sql 'CREATE UNLOGGED TABLE sessions AS SELECT 7'")
    _restart_with(twin, shared_buffers="64MB")
    assert twin.run("sql 'TABLE sessions'; sql 'SHOW shared_buffers'").split() == ["7", "64MB"]
    twin.run("sql 'TRUNCATE sessions'")  # PostgreSQL leaves these rows out of every base backup


def set_short_timeouts(twin: Twin) -> None:
    kinds = ("statement", "lock", "transaction", "idle_session", "idle_in_transaction_session")
    with _temporary_settings(twin, **{f"{kind}_timeout": "500ms" for kind in kinds}):
        assert "timeout" in twin.attempt("sql 'SELECT pg_sleep(30)'").stderr
        twin.write("with short timeouts")


def set_read_only(twin: Twin) -> None:
    with _temporary_settings(twin, default_transaction_read_only="on"):
        assert "read-only" in twin.attempt("sql 'DELETE FROM orders'").stderr


def find_queries_in_log(twin: Twin) -> None:
    assert twin.attempt("sql 'TABLE misspelt'").returncode
    twin.run("admin 'SET log_min_duration_statement = 10' 'SELECT pg_sleep(0.02)'")
    twin.eventually("compose logs db > ~/db.log; grep 'ERROR.*misspelt' ~/db.log; grep 'duration.*pg_sleep' ~/db.log")


@contextmanager
def _temporary_settings(twin: Twin, **settings: str) -> Iterator[None]:
    """Apply settings during the block. The restart makes haop connect while they apply."""
    _restart_with(twin, **settings)
    yield
    twin.await_protection()
    resets = " ".join(f"'ALTER SYSTEM RESET {name}'" for name in settings)
    twin.eventually(f"admin {resets} 'SELECT pg_reload_conf()'")


def _restart_with(twin: Twin, **settings: str) -> None:
    changes = " ".join(f'''"ALTER SYSTEM SET {name} = '{value}'"''' for name, value in settings.items())
    twin.run(f"admin {changes}; compose restart --no-deps db")
    twin.eventually("sql 'SELECT 1'")
