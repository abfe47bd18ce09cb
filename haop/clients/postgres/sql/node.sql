-- What are this server's role, timeline, position and main settings? One row. PostgreSQL 15 and newer; needs a
-- superuser. The control file has a new timeline only after a checkpoint. So a primary's timeline is read from the name
-- of its WAL file; a standby's from its WAL receiver or, without one, from its newest WAL file.
SELECT
    CASE WHEN recovering THEN 'standby' ELSE 'primary' END AS role,
    timeline,
    CASE WHEN recovering THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END::text AS lsn,
    CASE WHEN NOT recovering THEN pg_current_wal_insert_lsn() END::text AS inserted,
    CASE WHEN NOT recovering THEN (
        SELECT (left(segment, 8) || '/0')::pg_lsn
            + ('x' || right(segment, 8))::bit(32)::bigint * pg_size_bytes(current_setting('wal_segment_size'))
        FROM (SELECT min(right(name, 16) COLLATE "C") FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$') AS oldest (segment)
    ) END::text AS oldest_wal,
    CASE WHEN recovering THEN pg_last_wal_receive_lsn() END::text AS received_lsn,
    CASE
        WHEN NOT recovering THEN NULL
        WHEN pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn() THEN 0
        -- Without a commit the primary flushes only full pages, and replay waits for the rest of the last record.
        WHEN startup.wait_event = 'RecoveryWalStream'
            AND mod(pg_last_wal_receive_lsn() - '0/0', current_setting('wal_block_size')::int) = 0 THEN 0
        ELSE extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp())::float8
    END AS lag_seconds,
    receiver.status AS receiver,
    startup.wait_event AS replay_wait_event,
    CASE WHEN recovering THEN nullif(current_setting('recovery_min_apply_delay'), '0') END AS delay,
    CASE WHEN recovering THEN current_setting('primary_conninfo') END AS upstream,
    CASE WHEN NOT recovering THEN coalesce(
        (pg_stat_file(history, true)).modification, (pg_stat_file('PG_VERSION')).modification)
    END AS primary_since,
    pg_read_file(history, 0, 1048576, true) AS history,
    current_setting('synchronous_standby_names') AS synchronous_standby_names,
    current_setting('server_version_num')::int AS version_num,
    control.system_identifier::text AS system_identifier,
    current_setting('data_checksums') = 'on' AS checksums,
    current_setting('ssl') = 'on' AS tls,
    current_setting('data_directory') AS data_directory,
    json_build_object(
        'max_connections', current_setting('max_connections')::int,
        'max_locks_per_transaction', current_setting('max_locks_per_transaction')::int,
        'max_prepared_transactions', current_setting('max_prepared_transactions')::int,
        'max_wal_senders', current_setting('max_wal_senders')::int,
        'max_worker_processes', current_setting('max_worker_processes')::int
    ) AS limits,
    pg_postmaster_start_time() AS started_at
FROM (SELECT pg_is_in_recovery() AS recovering) AS state
CROSS JOIN pg_control_system() AS control
CROSS JOIN pg_control_checkpoint() AS checkpoint
CROSS JOIN pg_control_recovery() AS recovery
LEFT JOIN pg_stat_wal_receiver AS receiver ON true
LEFT JOIN pg_stat_activity AS startup ON startup.backend_type = 'startup'
CROSS JOIN LATERAL (SELECT CASE
        WHEN recovering THEN coalesce(receiver.received_tli, greatest(
            recovery.min_recovery_end_timeline, checkpoint.timeline_id,
            (SELECT max(('x' || left(name, 8))::bit(32)::int) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$')))
        ELSE ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int
    END AS timeline) AS numbered
CROSS JOIN LATERAL (SELECT 'pg_wal/' || lpad(upper(to_hex(timeline)), 8, '0') || '.history' AS history) AS named
