-- A role for postgres_exporter, which may read statistics and no table. Safe to run again; needs a superuser.
DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'haop_exporter') THEN
        CREATE ROLE haop_exporter LOGIN NOSUPERUSER NOCREATEDB NOCREATEROLE NOBYPASSRLS NOREPLICATION CONNECTION LIMIT 5;
        GRANT pg_monitor TO haop_exporter;
    END IF;
    GRANT CONNECT ON DATABASE haop_maintenance TO haop_exporter;
END
$$
