"""`haop drill` and its subcommands. Begin with `commands.py`."""
