-- Creates the cluster's missing roles; safe to run again. PostgreSQL 15 and newer; needs a superuser.
-- It runs in the database haop_maintenance, and opens that to haop's roles: a grant on a function holds in one database.
-- Names and SCRAM verifiers come from settings of this session: SELECT set_config('haop.owner', 'shop', false), ...
DO $$
DECLARE
    role record;
    initial name;
    missing boolean := false;
BEGIN
    FOR role IN
        SELECT
            current_setting('haop.' || purpose) AS name,
            current_setting('haop.' || purpose || '_verifier') AS verifier,
            attributes
        FROM (VALUES
            ('owner', 'NOREPLICATION'),
            ('replication', 'REPLICATION'),   -- can only replicate; owns nothing
            ('rewind', 'NOREPLICATION'),
            ('monitor', 'NOREPLICATION')
        ) AS wanted (purpose, attributes)
    LOOP
        CONTINUE WHEN EXISTS (SELECT FROM pg_roles WHERE rolname = role.name);
        EXECUTE format('CREATE ROLE %I LOGIN NOSUPERUSER NOCREATEDB NOCREATEROLE NOBYPASSRLS %s PASSWORD %L',
            role.name, role.attributes, role.verifier);
        missing := true;
    END LOOP;

    -- The endpoint looks for the file that marks fenced data. This shows sizes and times in the data directory, no content.
    IF NOT has_function_privilege(current_setting('haop.monitor'), 'pg_stat_file(text, boolean)', 'EXECUTE') THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION pg_stat_file(text, boolean) TO %I', current_setting('haop.monitor'));
    END IF;
    -- It asks before each connection of a client, which would fill the log of a server that logs every statement.
    IF (SELECT rolconfig IS NULL FROM pg_roles WHERE rolname = current_setting('haop.monitor')) THEN
        EXECUTE format('ALTER ROLE %I SET log_statement = none', current_setting('haop.monitor'));
        EXECUTE format('ALTER ROLE %I SET log_min_duration_statement = -1', current_setting('haop.monitor'));
    END IF;
    -- The data of a protected container have this function. A cluster's archive has a slot, and needs no such session.
    IF to_regproc('public.haop_hold_wal') IS NOT NULL THEN
        DROP FUNCTION public.haop_hold_wal;
        EXECUTE format('REVOKE CONNECT ON DATABASE haop_maintenance FROM %1$I;
            GRANT TEMPORARY ON DATABASE haop_maintenance TO %1$I', current_setting('haop.replication'));
    END IF;
    IF NOT missing AND (SELECT datconnlimit = -1 AND datistemplate FROM pg_database WHERE datname = 'haop_maintenance') THEN
        RETURN;
    END IF;
    -- The privileges that pg_rewind needs on its source (its documentation, "Notes"); up to version 15 also a
    -- checkpoint.
    EXECUTE format(
        'GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
         pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO %I',
        current_setting('haop.rewind'));
    EXECUTE format('GRANT pg_checkpoint TO %I', current_setting('haop.rewind'));
    EXECUTE format('GRANT pg_monitor TO %I', current_setting('haop.monitor'));
    FOR initial IN SELECT datname FROM pg_database WHERE missing AND datname IN ('postgres', 'template1') LOOP
        -- The replication role can only replicate: it cannot connect to a database. An adopted application may have to.
        IF current_setting('haop.adopted', true) IS DISTINCT FROM 'on' THEN
            EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM PUBLIC', initial);
        END IF;
        IF initial = 'postgres' THEN  -- the default of monitoring tools
            EXECUTE format('GRANT CONNECT ON DATABASE postgres TO %I', current_setting('haop.monitor'));
        END IF;
    END LOOP;

    REVOKE ALL ON DATABASE haop_maintenance FROM PUBLIC;
    EXECUTE format('GRANT CONNECT ON DATABASE haop_maintenance TO %I, %I',
        current_setting('haop.rewind'), current_setting('haop.monitor'));
    -- The script of pg_dumpall --clean drops each role that has no grant left. Without CONNECT this one allows nothing.
    FOR role IN SELECT rolname FROM pg_roles WHERE rolname IN (current_setting('haop.replication'), 'postgres', 'haop_admin') LOOP
        EXECUTE format('GRANT TEMPORARY ON DATABASE haop_maintenance TO %I', role.rolname);
    END LOOP;
    ALTER DATABASE haop_maintenance IS_TEMPLATE true CONNECTION LIMIT -1;
END
$$
