"""The command line: each command parses arguments, calls one operation and prints the result. Begin with `app.py`."""

import gc

# Before the first large import: collections that scan the new modules would take a fifth of a command's time.
gc.set_threshold(50_000)


def defer_collection() -> None:
    """For a command that ends soon: it is spared even the two collections that its imports would cause."""
    gc.set_threshold(500_000)
