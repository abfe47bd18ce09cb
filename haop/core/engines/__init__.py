"""Replication engines, which run services as one replicated cluster, whether these are containers or processes.

Begin with `base.py`, the protocols. `streaming/` and `patroni/` implement them.
"""
