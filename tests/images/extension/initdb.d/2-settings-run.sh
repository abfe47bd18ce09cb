#!/bin/sh
set -e
mkdir "$PGDATA/more"
echo "work_mem = '7MB'" >"$PGDATA/more/memory.conf"
cat >>"$PGDATA/postgresql.conf" <<END
include_dir 'more'
pg_stat_statements.max = 1234
max_worker_processes = 19
max_prepared_transactions = 5
maintenance_work_mem = '70MB'
extension.text = 'it''s a \\\\ in $PGDATA'
wal_level = minimal
max_wal_senders = 0
archive_command = 'false'
END
pg_ctl -w restart
