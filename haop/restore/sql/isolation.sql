-- What is left on this server of the isolation of a copy or a rehearsal? PostgreSQL 15 and newer; needs a superuser.
SELECT
    ARRAY(SELECT datname::text FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase
        WHERE 'haop.isolated=on' = ANY (setconfig) AND datallowconn AND datconnlimit <> -2) AS databases,
    EXISTS (SELECT FROM pg_file_settings WHERE setting IN ('000000', 'FaLsE')) AS holds_jobs,
    EXISTS (SELECT FROM pg_settings WHERE pending_restart AND setting = '0' AND name IN (
        'max_worker_processes', 'timescaledb.max_background_workers')) AS needs_restart
