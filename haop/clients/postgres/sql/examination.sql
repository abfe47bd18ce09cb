-- The state of a server for `haop doctor`. One row. PostgreSQL 15 and newer; needs a superuser.
SELECT
    pg_is_in_recovery() AS in_recovery,
    CASE WHEN pg_is_in_recovery() THEN pg_get_wal_replay_pause_state() ELSE 'not paused' END AS replay,
    (SELECT sum(size)::bigint FROM pg_ls_waldir()) AS wal_bytes,
    (SELECT jsonb_object_agg(name, CASE
        WHEN setting::text ~ '^[0-9]+$' AND unit IN ('B', 'kB', '8kB', '16MB', 'MB')
        THEN (setting::bigint * CASE  -- pg_size_bytes of 15 does not accept "B"
            WHEN unit = 'B' THEN 1 WHEN unit ~ '^[0-9]' THEN pg_size_bytes(unit) ELSE pg_size_bytes('1 ' || unit)
            END)::text
        ELSE setting END) FROM pg_settings) AS settings,
    (SELECT coalesce(array_agg(DISTINCT name), '{}') FROM pg_file_settings
        WHERE sourcefile = current_setting('data_directory') || '/postgresql.auto.conf'
        AND setting NOT IN ('haop: ids are being skipped', '000000', 'FaLsE') AND name NOT IN ('primary_conninfo', 'primary_slot_name', 'synchronous_standby_names',
            'synchronized_standby_slots')) AS overridden,
    (SELECT jsonb_object_agg(rolname, coalesce(rolpassword, '')) FROM pg_authid WHERE rolcanlogin) AS verifiers,
    (SELECT coalesce(jsonb_object_agg(rolname, privilege), '{}')
        FROM pg_roles,
        LATERAL (SELECT CASE WHEN rolsuper THEN 'a superuser' WHEN rolreplication THEN 'a replication role, which can copy all data'
            ELSE (SELECT 'a member of ' || string_agg(granted.rolname, ', ' ORDER BY granted.rolname)
            FROM pg_roles AS granted
            WHERE (granted.rolsuper OR granted.rolname IN (
                'pg_execute_server_program', 'pg_read_server_files', 'pg_write_server_files'))
            AND pg_has_role(pg_roles.oid, granted.oid, 'MEMBER')) END AS privilege) AS role_privilege
        WHERE rolcanlogin AND privilege IS NOT NULL) AS privileges,
    ARRAY(SELECT concat_ws(' ', 'ROLE', coalesce(quote_ident(rolname), 'ALL'), 'IN DATABASE ' || quote_ident(datname))
        FROM pg_db_role_setting
        LEFT JOIN pg_roles ON pg_roles.oid = setrole
        LEFT JOIN pg_database ON pg_database.oid = setdatabase, unnest(setconfig) AS setting
        WHERE setting ~* '^synchronous_commit=(off|false|no|0|local)$' ORDER BY 1) AS asynchronous_roles,
    pg_get_userbyid(10) AS bootstrap_role,
    (SELECT jsonb_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database) AS databases,
    (SELECT coalesce(array_agg(datname::text ORDER BY datname), '{}') FROM pg_database
        WHERE datctype IN ('C', 'POSIX') AND pg_encoding_to_char(encoding) <> 'SQL_ASCII' AND NOT datistemplate) AS ascii_ctype,
    (SELECT coalesce(array_agg(path ORDER BY path), '{}')
        FROM unnest(ARRAY['.clone', '.clone.hba']) AS suffix,
        LATERAL (SELECT current_setting('data_directory') || suffix AS path) AS sibling
        WHERE (pg_stat_file(path, true)).modification IS NOT NULL) AS leftovers,
    extract(epoch FROM clock_timestamp())::float8 AS clock
