"""Logical replication: its slots follow the primary, and what cannot follow is reported.

Begin with `haop/agent/slots.py`, which does the work, also in the watcher of each host. `feature.py` has the hooks.
"""
