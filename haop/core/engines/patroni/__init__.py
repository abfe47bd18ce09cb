"""The engine for Patroni and etcd: a majority of hosts decides which node is the primary.

Begin with `engine.py`. `control.py` has the requests to Patroni, and `services.py` the configuration files.
"""
