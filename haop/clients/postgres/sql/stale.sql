-- Have the configuration files or the certificate changed since this server read them? One row. PostgreSQL 15 and
-- newer; needs a superuser. pg_stat_file truncates times to seconds, so a file that was written in the second of the
-- reload counts as changed.
SELECT
    pg_conf_load_time() AS loaded_at,
    greatest(
        (pg_stat_file(current_setting('config_file'))).modification,
        (SELECT max((pg_stat_file(sourcefile, true)).modification)  -- the files that it includes
            FROM (SELECT DISTINCT sourcefile FROM pg_settings) AS files),
        (pg_stat_file(current_setting('hba_file'))).modification,
        (pg_stat_file('postgresql.auto.conf')).modification,
        (pg_stat_file(current_setting('ssl_cert_file'), true)).modification) >= date_trunc('second', pg_conf_load_time()) AS stale
