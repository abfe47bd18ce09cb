-- The facts that `haop adopt` needs about an existing server, as one JSON object. PostgreSQL 9.6 and newer; needs a
-- superuser. "settings" has the values from files and the command line that differ from the default, as they are after
-- a restart. "hidden" has those of files that pg_settings does not show: no loaded library knows them, or this session or
-- its role has another value. "rules" has the lines of pg_hba.conf, without those of `haop protect`.
-- container.py replaces what an older version lacks.
SELECT json_build_object(
    'major', current_setting('server_version_num')::int / 10000,
    'data', current_setting('data_directory'),
    'port', current_setting('port')::int,
    'in_recovery', pg_is_in_recovery(),
    'checksums', current_setting('data_checksums') = 'on',
    'tls', current_setting('ssl') = 'on',
    'bytes', (SELECT sum(pg_database_size(oid)) FROM pg_database) + (SELECT coalesce(sum(size), 0) FROM pg_ls_waldir()),
    'database_bytes', (SELECT sum(pg_database_size(oid)) FROM pg_database),
    'superuser', pg_get_userbyid(10),
    'locale', (SELECT json_build_array(pg_encoding_to_char(encoding), datcollate, datctype)
        FROM pg_database WHERE datname IN ('postgres', 'template1') ORDER BY datname LIMIT 1),
    'closed', ARRAY(SELECT datname FROM pg_database WHERE NOT datallowconn AND datname <> 'template0' ORDER BY 1),
    'prepared', (SELECT count(*) FROM pg_prepared_xacts),
    'logical_slots', ARRAY(SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' ORDER BY 1),
    'subscriptions', ARRAY(SELECT subname FROM pg_subscription ORDER BY 1),
    'databases', (SELECT json_agg(json_build_object(
            'name', datname, 'name_bytes', encode(convert_to(datname, getdatabaseencoding()), 'hex'), 'owner', pg_get_userbyid(datdba),
            'collation_matches', datcollversion IS NOT DISTINCT FROM pg_database_collation_actual_version(oid))
            ORDER BY datname)
        FROM pg_database WHERE datname NOT IN ('template0', 'template1', 'haop_maintenance')),
    'roles', (SELECT json_agg(json_build_object(
            'name', rolname, 'login', rolcanlogin, 'superuser', rolsuper, 'verifier', rolpassword) ORDER BY rolname)
        FROM pg_authid WHERE rolname !~ '^pg_'),
    'tablespaces', (SELECT coalesce(json_agg(spcname ORDER BY spcname), '[]')
        FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global')),
    'slots', (SELECT coalesce(json_agg(slot_name ORDER BY slot_name), '[]') FROM pg_replication_slots
        WHERE slot_type = 'physical' AND NOT temporary),
    'receivers', (SELECT count(*) FROM pg_stat_replication JOIN pg_stat_activity USING (pid)
        WHERE datid IS NULL),  -- logical consumers have a database
    'protecting', (SELECT count(*) FROM pg_stat_replication JOIN pg_stat_activity USING (pid, usesysid)
        WHERE datid IS NULL AND usesysid IN (SELECT member FROM pg_auth_members WHERE roleid = to_regrole('haop_roles'))),
    'settings', (SELECT coalesce(json_object_agg(name, CASE
            WHEN pending_restart OR current_setting(name) = '(disabled)' THEN coalesce((
                SELECT setting FROM pg_file_settings AS f
                WHERE lower(f.name) = lower(s.name) ORDER BY seqno DESC LIMIT 1), boot_val)
            ELSE current_setting(name) END ORDER BY name), '{}')
        FROM pg_settings AS s
        WHERE context <> 'internal' AND (source IN ('configuration file', 'command line')
                OR source = 'environment variable' AND name <> 'max_stack_depth')
            AND (setting IS DISTINCT FROM boot_val OR pending_restart)),
    'hidden', (SELECT coalesce(json_object_agg(name, setting), '{}') FROM (
            SELECT DISTINCT ON (1) lower(name) AS name, setting FROM pg_file_settings WHERE name IS NOT NULL ORDER BY 1, seqno DESC) AS f
        WHERE CASE WHEN name NOT IN (SELECT lower(name) FROM pg_settings) THEN name LIKE '%.%' ELSE name IN (
            SELECT lower(name) FROM pg_settings WHERE source NOT IN ('configuration file', 'command line', 'override')
                AND boot_val IS DISTINCT FROM f.setting) END),
    'command_line', pg_read_file('postmaster.opts'),
    'pending', ARRAY(SELECT lower(f.name) FROM pg_file_settings AS f LEFT JOIN pg_settings AS s ON lower(s.name) = lower(f.name)
        WHERE s.pending_restart OR s.source = 'default' OR (
            SELECT modification FROM pg_stat_file(f.sourcefile)) > pg_conf_load_time()
        UNION SELECT lower(name) FROM pg_settings WHERE pending_restart),
    'rules', (SELECT coalesce(json_agg(json_build_object(
            'kind', type, 'databases', database, 'roles', user_name, 'address', concat_ws('/', address, netmask),
            'method', auth_method, 'needs_certificate', coalesce(options::text ~ 'clientcert', false))
            ORDER BY line_number), '[]')
        FROM pg_hba_file_rules WHERE error IS NULL AND user_name <> '{+haop_roles}'),
    'hba_file', current_setting('hba_file'),
    'hba_trust_lines', (SELECT coalesce(json_agg(json_build_array(line_number, concat_ws(' ',
            type, array_to_string(database, ','), array_to_string(user_name, ','), address, netmask, auth_method))
            ORDER BY line_number), '[]')
        FROM pg_hba_file_rules
        WHERE auth_method = 'trust' AND type <> 'local' AND address NOT IN ('127.0.0.1', '::1', 'localhost', 'samehost')),
    'sources', (SELECT coalesce(json_agg(DISTINCT concat_ws('/', address, netmask)), '[]')
        FROM pg_hba_file_rules
        WHERE auth_method <> 'reject' AND type <> 'local' AND user_name <> '{+haop_roles}'),
    'hba_weak_auth', (SELECT coalesce(bool_or(auth_method IN ('trust', 'password', 'md5')), false)
        FROM pg_hba_file_rules
        WHERE error IS NULL AND type <> 'local' AND address IS DISTINCT FROM '127.0.0.1' AND address IS DISTINCT FROM '::1'))
