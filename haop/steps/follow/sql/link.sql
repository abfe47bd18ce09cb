-- What does the link need besides node.sql? One row. PostgreSQL 15 and newer; needs a superuser.
SELECT
    extract(epoch FROM pg_last_xact_replay_timestamp())::float8 AS last_commit,
    slot.slot_name IS NOT NULL AS has_slot,
    slot.restart_lsn::text AS slot_lsn,  -- NULL if the slot is lost
    (SELECT ARRAY[backup_streamed, coalesce(backup_total, 0)]
        FROM pg_stat_progress_basebackup JOIN pg_stat_activity USING (pid)
        WHERE application_name = %(follower)s LIMIT 1) AS cloned
FROM (SELECT) AS one
LEFT JOIN pg_replication_slots AS slot ON slot.slot_name = %(follower)s
