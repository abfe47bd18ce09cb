-- Which settings in this server's files take effect only after a restart? PostgreSQL 15 and newer; needs a superuser. A
-- standby may have higher values on its command line, because its primary had them. A setting that was added to a file
-- and removed again stays marked as pending_restart; it is left out here.
-- Patroni rewrites postgresql.conf in place, and always with max_wal_senders: a row with `unwritten` means that the file
-- was read in between.
WITH files AS (
    SELECT DISTINCT ON (lower(name)) lower(name) AS name, setting FROM pg_file_settings ORDER BY lower(name), seqno DESC
)
SELECT
    server.name,
    current_setting(server.name) AS current,
    coalesce(files.setting, CASE
        WHEN server.unit LIKE '%B' AND server.boot_val NOT LIKE '-%' THEN replace(pg_size_pretty(
            server.boot_val::bigint * CASE server.unit  -- pg_size_bytes of 15 does not accept "B"
                WHEN 'B' THEN 1 ELSE pg_size_bytes(regexp_replace(server.unit, '^(\D)', '1\1')) END), ' ', '')
        ELSE server.boot_val || coalesce(server.unit, '')
    END) AS wanted,
    server.name = 'max_wal_senders' AND server.source = 'command line' AND files.name IS NULL AS unwritten
FROM pg_settings AS server
LEFT JOIN files ON files.name = lower(server.name)
WHERE (server.pending_restart AND (files.setting IS NOT NULL OR server.setting <> server.boot_val))
    OR (server.source = 'command line' AND server.setting <> coalesce(files.setting, server.boot_val) AND server.name IN (
        'max_connections', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_wal_senders', 'max_worker_processes'))
    OR (server.name = 'max_wal_senders' AND server.source = 'command line' AND files.name IS NULL)
ORDER BY server.name
