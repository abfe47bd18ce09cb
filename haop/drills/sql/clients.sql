-- Sessions other than haop's: role, application_name, count, and age of the oldest transaction in seconds.
-- Parameter: the roles that only haop uses. Administrators share the superuser with haop, so its sessions are filtered
-- by application_name, which only a superuser could fake there.
-- PostgreSQL 15 and newer.
SELECT
    usename,
    application_name,
    count(*),
    coalesce(extract(EPOCH FROM max(now() - xact_start)), 0)::float8
FROM pg_stat_activity
WHERE backend_type = 'client backend'
    AND usename <> ALL (%s)
    AND NOT (usename IN ('postgres', session_user) AND application_name LIKE 'haop%%')
GROUP BY usename, application_name
ORDER BY count(*) DESC
