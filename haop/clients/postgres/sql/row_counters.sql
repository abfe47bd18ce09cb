-- The timeline, and when the server's statistics and those of any database were last reset.
SELECT concat_ws(' ', left(pg_walfile_name(pg_current_wal_lsn()), 8), (SELECT stats_reset FROM pg_stat_archiver),
    (SELECT max(stats_reset) FROM pg_stat_database))
