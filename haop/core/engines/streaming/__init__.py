"""The engine for PostgreSQL's own streaming replication: one primary, and physical standbys with slots.

Begin with `engine.py`. `members.py` has the shared steps, and each operation has its own file.
"""
