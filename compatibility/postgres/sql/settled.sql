-- Has the checkpointer reloaded the settings, and what is the flush position? PostgreSQL 15 and newer.
-- The checkpointer decides whether commits wait for standbys (syncrep.c, SyncRepUpdateSyncStandbysDefined). It reloads
-- settings only in these two wait events (checkpointer.c); during an immediate checkpoint the old setting stays active.
SELECT
    coalesce((SELECT bool_and(wait_event IN ('CheckpointerMain', 'CheckpointWriteDelay'))
        FROM pg_stat_activity WHERE backend_type = 'checkpointer'), false),
    pg_current_wal_flush_lsn()::text
