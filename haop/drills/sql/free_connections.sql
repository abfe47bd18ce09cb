-- Free connection slots for non-superusers. reserved_connections: since PostgreSQL 16.
SELECT sum(CASE name WHEN 'max_connections' THEN setting::int ELSE -setting::int END)
       - (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend')
FROM pg_settings
WHERE name IN ('max_connections', 'superuser_reserved_connections', 'reserved_connections')
