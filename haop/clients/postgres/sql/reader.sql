-- Creates the role that reads the contents of tables, and allows it to connect to every database; safe to run again.
-- The role can read everything and change nothing. It is not a superuser, so a user's malicious function gains no
-- rights. PostgreSQL 15 and newer; needs a superuser. Its SCRAM verifier comes from a setting of this session:
-- haop.verifier
DO $$
DECLARE
    closed text;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'haop_reader') THEN
        EXECUTE format('CREATE ROLE haop_reader LOGIN PASSWORD %L', current_setting('haop.verifier'));
    END IF;
    -- A damaged page must be an error, whatever the server's settings; the role itself cannot change these settings.
    IF NOT EXISTS (
        SELECT FROM pg_roles
        WHERE rolname = 'haop_reader' AND rolbypassrls AND pg_has_role(oid, 'pg_read_all_data', 'USAGE')
        AND rolconfig @> '{zero_damaged_pages=off,ignore_checksum_failure=off}'
    ) THEN
        ALTER ROLE haop_reader BYPASSRLS;
        GRANT pg_read_all_data TO haop_reader;
        ALTER ROLE haop_reader SET zero_damaged_pages = off;
        ALTER ROLE haop_reader SET ignore_checksum_failure = off;
    END IF;
    FOR closed IN
        SELECT datname FROM pg_database WHERE datname NOT IN ('template0', 'template1')
            AND NOT has_database_privilege('haop_reader', oid, 'CONNECT')
    LOOP
        EXECUTE format('GRANT CONNECT ON DATABASE %I TO haop_reader', closed);
    END LOOP;
END
$$
