"""The operations behind the commands, one module for each. Begin with `up.py`."""
