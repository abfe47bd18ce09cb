"""The commands: each parses its arguments, calls one operation, and prints the result. Begin with `cluster.py`."""
