-- Who is connected besides haop, how often, and since when in one transaction, in seconds? Parameter: the roles that
-- only haop uses. It shares the superuser with people; only they could call themselves haop there.
-- PostgreSQL 15 and newer.
SELECT
    usename,
    application_name,
    count(*),
    coalesce(extract(EPOCH FROM max(now() - xact_start)), 0)::float8
FROM pg_stat_activity
WHERE backend_type = 'client backend'
    AND usename <> ALL (%s)
    AND NOT (usename = 'postgres' AND application_name LIKE 'haop%%')
GROUP BY usename, application_name
ORDER BY count(*) DESC
