"""`haop restore table`. Begin with `restore.py`.

The numbered files of `sql/` run in a temporary server, recovered from the backups. `manifest.py` reads their output,
and `load.py` loads it into new schemas. `move_back.py` plans the move from there back to the original schemas, with
`moves.py` and `steps.py`; `move_back_file.py` writes it as SQL, and `finish.py` runs it.

After a complete move back, `pg_dump --schema-only` differs in at most three ways. PostgreSQL spells some expressions
differently once it has read its own output, such as BETWEEN before an AND. An inheritance child that returns without
its parent has the inherited columns as its own as well. From PostgreSQL 18 on, a partition with the same name as its
parent may get other names for its NOT NULL constraints.
"""
