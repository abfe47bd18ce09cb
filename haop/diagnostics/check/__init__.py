"""`haop check`: tests replication, data and access on every node. Begin with `run.py`."""
