"""`haop undo`: takes back the changes of rows that some commits have made. Begin with `restore.py`.

`scope.py` chooses the tables from the commits, and `nearby.py` finds the deletes beside them. `haop restore rows`
shares the rest, from `prepare.py` on: `tables.py` describes the live tables. `comparison.py` loads their two
states, with the columns that `migration.py` matches, and keeps the rows that differ. `file.py` writes the SQL file from
`conflicts.py`, `doubts.py` and `writes.py`, whose common expressions are in `changes.py`. `finish.py` runs it.

`chosen/` is `haop restore rows`, which selects some rows in another way, and hands them to the same code.

The unit is the table that has the rows: a partition or an inheritance child counts on its own, with its own keys.
"""
