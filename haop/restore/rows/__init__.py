"""`haop undo`: takes back the changes of rows that some commits have made. Begin with `restore.py`.

`scope.py` chooses the tables from the commits, and `tables.py` describes them from the live catalogs. `comparison.py`
loads them from two recoveries, and keeps the rows that differ. `file.py` writes the SQL file from `conflicts.py` and
`writes.py`, whose common expressions are in `changes.py`. `finish.py` runs it.

The unit is the table that has the rows: a partition or an inheritance child counts on its own, with its own keys.
"""
