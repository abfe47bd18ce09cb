"""The statement with which restores and promotions skip the sequences of a database ahead."""

from haop.clients.postgres.connection import query

STEPS = 100_000
SKIPPED = f"each sequence skips up to {STEPS:,} ids ahead"


def skip_statement() -> str:
    """Return the statement. It commits by itself, so it must be sent alone."""
    return query("skip_sequences").format(steps=STEPS)
