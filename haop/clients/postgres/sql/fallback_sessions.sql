-- Ends haop's lasting sessions in the database postgres; they reconnect to haop_maintenance. PostgreSQL 15 and newer;
-- needs a superuser.
SELECT pg_terminate_backend(pid)
FROM pg_stat_activity
WHERE datname = 'postgres' AND current_database() = 'haop_maintenance' AND application_name IN (
    'haop guard', 'haop metrics', 'haop-link', 'haop_endpoint', 'haop_slots', 'Patroni heartbeat', 'Patroni restapi')
