-- What is the progress of a node's base backup from this server? Bytes streamed and the server's estimate of the total;
-- no row before the estimate exists, or without a backup. Parameter: the node's name, which is its application_name.
-- PostgreSQL 15 and newer.
SELECT
    backup.backup_streamed AS streamed_bytes,
    backup.backup_total AS total_bytes
FROM pg_stat_progress_basebackup AS backup
JOIN pg_stat_activity AS activity USING (pid)
WHERE activity.application_name = %s
    AND backup.backup_total IS NOT NULL
