-- Which nodes receive WAL from this server? PostgreSQL 15 and newer.
-- Base backups and their WAL streams also appear here, with names that are not node names.
SELECT application_name, state, sync_state, flush_lsn::text AS flush_lsn, pid
FROM pg_stat_replication
ORDER BY application_name, pid
