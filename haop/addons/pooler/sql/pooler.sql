-- PgBouncer's role and its auth_query function, which only that role may call: it returns the verifiers of roles without
-- special rights. Safe to run again; needs a superuser.
DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'haop_pooler') THEN
        CREATE ROLE haop_pooler LOGIN NOSUPERUSER NOCREATEDB NOCREATEROLE NOBYPASSRLS NOREPLICATION;
        ALTER ROLE haop_pooler SET log_min_duration_statement = -1;  -- it waits for changes for seconds
    END IF;
    EXECUTE format('GRANT CONNECT ON DATABASE %I TO haop_pooler', current_database());
    IF NOT has_function_privilege('haop_pooler', 'pg_stat_file(text, boolean)', 'EXECUTE') THEN
        GRANT EXECUTE ON FUNCTION pg_stat_file(text, boolean) TO haop_pooler;  -- to recognise fenced data
    END IF;
    CREATE SCHEMA IF NOT EXISTS haop_pooler;
    IF (SELECT NOT rolsuper FROM pg_namespace JOIN pg_roles ON pg_roles.oid = nspowner WHERE nspname = 'haop_pooler') THEN
        RAISE 'the schema haop_pooler of this database belongs to another role; drop it';
    END IF;
    GRANT USAGE ON SCHEMA haop_pooler TO haop_pooler;
    CREATE OR REPLACE FUNCTION haop_pooler.credentials(wanted text) RETURNS TABLE (usename name, passwd text)
        LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
        AS 'SELECT rolname, rolpassword FROM pg_authid WHERE rolname = wanted AND rolcanlogin AND NOT rolsuper
            AND NOT rolreplication AND coalesce(rolvaliduntil > now(), true)';
    REVOKE ALL ON FUNCTION haop_pooler.credentials(text) FROM PUBLIC;
    GRANT EXECUTE ON FUNCTION haop_pooler.credentials(text) TO haop_pooler;
END
$$
