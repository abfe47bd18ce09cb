-- Creates the cluster's missing roles; safe to run again. PostgreSQL 15 and newer; needs a superuser.
-- Names and SCRAM verifiers come from settings of this session: SELECT set_config('haop.owner', 'shop', false), ...
DO $$
DECLARE
    role record;
    missing boolean := false;
BEGIN
    FOR role IN
        SELECT
            current_setting('haop.' || purpose) AS name,
            current_setting('haop.' || purpose || '_verifier') AS verifier,
            attributes
        FROM (VALUES
            ('owner', 'NOREPLICATION'),
            ('replication', 'REPLICATION'),   -- can only replicate; owns nothing and has no grants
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
    IF NOT missing THEN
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
    -- The replication role can only replicate: it cannot connect to a database. An adopted application may have to.
    IF current_setting('haop.adopted', true) IS DISTINCT FROM 'on' THEN
        REVOKE CONNECT ON DATABASE postgres, template1 FROM PUBLIC;
    END IF;
    EXECUTE format('GRANT CONNECT ON DATABASE postgres TO %I, %I',
        current_setting('haop.rewind'), current_setting('haop.monitor'));
END
$$
