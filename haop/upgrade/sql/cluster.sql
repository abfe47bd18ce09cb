-- What must the new cluster have in common with this one, and what can a clone not carry?
SELECT (SELECT rolname FROM pg_roles WHERE oid = 10) AS superuser,
    pg_encoding_to_char(encoding) AS encoding, datcollate AS collate, datctype AS ctype, datlocprovider::text AS provider,
    coalesce(to_jsonb(template) ->> 'datlocale', to_jsonb(template) ->> 'daticulocale') AS locale,
    current_setting('data_checksums')::bool AS has_checksums,
    (SELECT setting::bigint FROM pg_settings WHERE name = 'wal_segment_size') AS segment_bytes,
    (SELECT sum(pg_database_size(oid))::bigint FROM pg_database) AS bytes,
    (SELECT system_identifier::text FROM pg_control_system()) AS identifier,
    -- This session has its own time zone and the like, and pg_settings hides the settings that no library knows.
    (SELECT coalesce(jsonb_object_agg(lower(name), setting), '{}') FROM pg_file_settings
        WHERE applied AND (lower(name) = ANY (%s) OR strpos(name, '.') > 0))
    || (SELECT jsonb_object_agg(name, current_setting(name)) FROM pg_settings
        WHERE name IN ('shared_preload_libraries', 'max_connections', 'max_locks_per_transaction', 'max_wal_senders',
            'max_prepared_transactions', 'max_worker_processes', 'maintenance_work_mem')) AS settings,
    ARRAY(SELECT format('%%L of the database %%s', gid, database) FROM pg_prepared_xacts ORDER BY 1) AS prepared,
    ARRAY(SELECT datname::text FROM pg_database WHERE datconnlimit = -2 ORDER BY 1) AS invalid,
    ARRAY(SELECT datname::text FROM pg_database WHERE datallowconn AND datctype IN ('C', 'POSIX')
        AND pg_encoding_to_char(encoding) = 'UTF8' ORDER BY 1) AS ascii_ctype,
    ARRAY(SELECT spcname::text FROM pg_tablespace WHERE oid >= 16384 ORDER BY 1) AS tablespaces,
    ARRAY(SELECT subname::text FROM pg_subscription ORDER BY 1) AS subscriptions,
    ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE NOT temporary ORDER BY 1) AS slots,
    ARRAY(SELECT datname::text FROM pg_database WHERE NOT datallowconn AND datname <> 'template0' ORDER BY 1) AS closed
FROM pg_database AS template WHERE datname = 'template0'
