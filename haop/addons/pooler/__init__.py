"""PgBouncer in front of the cluster, so that clients get no error in a planned switchover.

Begin with `feature.py`, which pauses and checks the pooler; `config.py` defines its service.
"""
