-- Drops the database of haop's sessions, then connects to postgres if that exists: haop's roles may have grants there.
-- For psql; needs a superuser.
SELECT 'ALTER DATABASE haop_maintenance IS_TEMPLATE false', 'DROP DATABASE haop_maintenance WITH (FORCE)'
FROM pg_database WHERE datname = 'haop_maintenance' \gexec
SELECT EXISTS (SELECT FROM pg_database WHERE datname = 'postgres') AS has_postgres \gset
\if :has_postgres
    \connect postgres
\endif
