-- The guard's probe: role, timeline, synchronous standbys, flush positions of all receivers and of this server. One
-- row; it must be cheap, because it runs twice a second. A standby's timeline is that of a streaming WAL receiver, else
-- 0. PostgreSQL 15 and newer; needs a superuser.
-- It calls the functions behind pg_stat_replication, and only once: that view joins a catalogue.
SELECT
    pg_is_in_recovery(),
    CASE
        WHEN pg_is_in_recovery() THEN coalesce((SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming'), 0)
        ELSE ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int
    END,
    current_setting('synchronous_standby_names')
        || string_agg(' ' || application_name || ' ' || sender.state || ' ' || sync_state, ',' ORDER BY application_name),
    json_object_agg(application_name, coalesce(flush_lsn, '0/0')) FILTER (WHERE sender.state IN ('catchup', 'streaming')),
    CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn()::text END
FROM pg_stat_get_wal_senders() AS sender, pg_stat_get_activity(sender.pid)
WHERE NOT pg_is_in_recovery()
