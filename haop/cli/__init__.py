"""The command line: each command parses arguments, calls one operation and prints the result. Begin with `app.py`."""

import gc

# Before the first large import: collections that scan the new modules would take a fifth of a command's time.
gc.set_threshold(50_000)


def defer_collection() -> None:
    """Postpone garbage collection for a command that ends soon: its imports would cause two collections."""
    gc.set_threshold(500_000)
