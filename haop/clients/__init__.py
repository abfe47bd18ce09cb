"""The clients of the programs that haop drives. They know nothing about a project or a cluster.

`postgres/` has the sessions and queries, `docker/` the engine and Compose, and `etcd/` etcd and Patroni's REST API.
Begin with `postgres/connection.py` or `docker/daemon.py`.
"""
