-- Creates haop's roles in a protected server, and sets its settings; safe to run again. For psql and PostgreSQL 15 and
-- newer; needs a superuser, and the database haop_maintenance. It grants and revokes nothing in a database of the user.
-- The variable HAOP_ROLES is a JSON array of objects with name, attributes and verifier; HAOP_SETTINGS is a JSON object.

-- The verifiers must not reach the log.
SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1;
SET log_min_duration_sample = -1; SET log_transaction_sample_rate = 0; SET log_error_verbosity = terse;
\getenv roles HAOP_ROLES
\getenv settings HAOP_SETTINGS
SELECT FROM set_config('haop.roles', :'roles', false);
DO $$
DECLARE
    wanted record;
    intruder name;
BEGIN
    IF NOT (SELECT rolsuper FROM pg_database JOIN pg_roles ON pg_roles.oid = datdba WHERE datname = 'haop_maintenance') THEN
        RAISE 'the database haop_maintenance belongs to an ordinary role: rename it';
    END IF;
    IF to_regrole('haop_roles') IS NULL THEN
        CREATE ROLE haop_roles;  -- it has no rights; pg_hba.conf names it
    END IF;
    FOR wanted IN
        SELECT * FROM json_to_recordset(current_setting('haop.roles')::json) AS roles (name text, attributes text, verifier text)
    LOOP
        SELECT rolname INTO intruder FROM pg_auth_members JOIN pg_roles ON pg_roles.oid = member
        WHERE roleid = to_regrole(quote_ident(wanted.name)) AND NOT rolsuper;
        IF FOUND THEN
            RAISE 'the role % would get the rights of %: revoke that membership', intruder, wanted.name;
        END IF;
        IF to_regrole(quote_ident(wanted.name)) IS NULL THEN
            EXECUTE format('CREATE ROLE %I', wanted.name);
        END IF;
        EXECUTE format('ALTER ROLE %I LOGIN %s CONNECTION LIMIT -1 VALID UNTIL ''infinity'' PASSWORD %L',
            wanted.name, wanted.attributes, wanted.verifier);
        EXECUTE format('GRANT haop_roles%s TO %I', CASE WHEN wanted.attributes = '' THEN ', pg_monitor' END, wanted.name);
        -- haop asks every few seconds, which would fill the log of a server that logs every statement.
        EXECUTE format('ALTER ROLE %I SET log_statement = none', wanted.name);
        EXECUTE format('ALTER ROLE %I SET log_min_duration_statement = -1', wanted.name);
        -- The script of pg_dumpall --clean drops each role that has no grant left.
        EXECUTE format('GRANT CONNECT ON DATABASE haop_maintenance TO %I', wanted.name);
    END LOOP;
    GRANT TEMPORARY ON DATABASE haop_maintenance TO haop_roles;
    REVOKE ALL ON DATABASE haop_maintenance FROM PUBLIC;
    ALTER DATABASE haop_maintenance IS_TEMPLATE true ALLOW_CONNECTIONS true CONNECTION LIMIT -1;
END
$$;

-- ALTER SYSTEM would override a value that the user has written into postgresql.conf since.
SELECT format('ALTER SYSTEM RESET %I', name), 'SELECT pg_reload_conf()'
FROM json_each_text(shobj_description('haop_roles'::regrole, 'pg_authid')::json) JOIN pg_file_settings ON name = key
WHERE name = 'wal_keep_size' GROUP BY name
HAVING count(*) > 1 AND bool_or(setting = value AND sourcefile LIKE '%/postgresql.auto.conf') \gexec

-- The comment tells reset.sql which settings are haop's. It stays with the data, as the settings do.
SELECT format('COMMENT ON ROLE haop_roles IS %L',
    coalesce(shobj_description('haop_roles'::regrole, 'pg_authid'), '{}')::jsonb || :'settings') \gexec
SELECT format('ALTER SYSTEM SET %I = %L', key, value) FROM json_each_text(:'settings') \gexec

-- The backup service looks for edits of pg_hba.conf. This shows sizes and times in the data directory, no content.
SELECT min(name) FILTER (WHERE attributes = '') AS monitor, min(name) FILTER (WHERE attributes = 'REPLICATION') AS replicator
FROM json_to_recordset(current_setting('haop.roles')::json) AS roles (name text, attributes text) \gset
\connect haop_maintenance
GRANT EXECUTE ON FUNCTION pg_stat_file(text, boolean) TO :"monitor";
