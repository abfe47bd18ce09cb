"""PostgreSQL: connections, queries, and the statements that change replication.

Outside of this package, only the drills' workload and the Django kit import psycopg.
"""
