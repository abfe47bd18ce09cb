"""Saves the databases that haop does not archive: MySQL, MariaDB, Redis, and a further PostgreSQL.

`servers` finds them among the containers, and runs `scripts/` in theirs. `taking` dumps them before a snapshot.
`loading` turns a dump into a server's files again, which a restore then treats as any other files.
"""
