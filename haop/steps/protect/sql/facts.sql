-- What `haop protect` must know about a server, as one JSON object. PostgreSQL 15 and newer; needs a superuser.
SELECT json_build_object(
    'system', (SELECT system_identifier::text FROM pg_control_system()),
    'settings', (SELECT json_object_agg(name, json_build_array(current_setting(name), source)) FROM pg_settings WHERE name IN (
        'allow_alter_system', 'data_directory', 'hba_file', 'listen_addresses', 'max_wal_senders',
        'wal_keep_size', 'wal_level')),
    'senders', ARRAY(SELECT application_name FROM pg_stat_replication),
    'verifiers', (SELECT coalesce(json_object_agg(rolname, rolpassword), '{}') FROM pg_authid
        WHERE rolcanlogin AND rolpassword IS NOT NULL),
    'has_rules', EXISTS (SELECT FROM pg_hba_file_rules WHERE '+haop_roles' = ANY(user_name) AND 'replication' = ANY(database)
        AND type <> 'local' AND auth_method <> 'reject' AND (type <> 'hostssl' OR current_setting('ssl')::bool)),
    'demands_tls', current_setting('ssl')::bool AND EXISTS (SELECT FROM pg_hba_file_rules WHERE '+haop_roles' <> ALL(user_name)
        AND type = CASE auth_method WHEN 'reject' THEN 'hostnossl' ELSE 'hostssl' END),
    -- A line with a type and an error does load, such as one with hostssl while TLS is off.
    'errors', ARRAY(SELECT format('%s, line %s: %s', current_setting('hba_file'), line_number, error)
        FROM pg_hba_file_rules WHERE error IS NOT NULL AND type IS NULL),
    'edited', ARRAY(
        SELECT file FROM (SELECT sourcefile FROM pg_file_settings UNION SELECT current_setting('hba_file')) AS files (file)
        WHERE (pg_stat_file(file, true)).modification > pg_conf_load_time()))
