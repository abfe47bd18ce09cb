"""PostgreSQL: connections, queries, and the statements that change replication. Begin with `connection.py`.

Queries are in `sql/`; `observe.py` reads the state of a server, and `replication.py` changes it.
"""
