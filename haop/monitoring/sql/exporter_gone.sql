-- Drop the role of postgres_exporter. Safe to run again; needs a superuser.
DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_roles WHERE rolname = 'haop_exporter') THEN
        DROP OWNED BY haop_exporter;
        DROP ROLE haop_exporter;
    END IF;
END
$$
