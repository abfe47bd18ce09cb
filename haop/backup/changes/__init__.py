"""`haop backup changes`: finds the transactions in the archived WAL that may have been mistakes.

WAL has neither statements nor names. It has the position (ctid) of each row that a transaction changes, also in the
system catalogs, and the backup service records which table has its row at which position (`names.py`).

Begin with `listing.py`, which chooses the WAL. `reading.py` reads it, `effects.py` interprets each transaction's
changes of those catalogs, and `system_catalogs.py` follows their rows. A later list can identify a row, so
`classify.py` names the changes only after all is read. For the screen, `bursts.py` groups them into entries, and
`ways_back.py` chooses the commands of each.

The service reads the catalogs as the monitoring role with each backup, restore point and listing. While the cluster
has writes, it also reads them about every half minute, or with large catalogs at least every ten minutes, except
during a scheduled backup.
"""
