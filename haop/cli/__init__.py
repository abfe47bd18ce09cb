"""The command line: each command parses arguments, calls one operation and prints the result. Begin with `app.py`."""
