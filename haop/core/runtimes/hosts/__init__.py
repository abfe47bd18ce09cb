"""The runtime `hosts`: containers on several machines, one Docker engine each. Begin with `runtime.py`."""
