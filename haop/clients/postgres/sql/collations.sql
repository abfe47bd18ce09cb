-- Which databases, and which collations used in this database, were created with another collation version than this
-- server has? PostgreSQL 15 and newer.
-- A C library such as musl has no versions. Neither template0 nor the collation "default" records one.
-- The guard asks every minute, and loading each of the hundreds of unused collations would be slow.
WITH used AS MATERIALIZED (
    SELECT oid, collname, collversion FROM pg_collation
    WHERE oid IN (SELECT attcollation FROM pg_attribute WHERE attrelid >= 16384)
)
SELECT format('database %s (%s, now %s)', datname, coalesce(datcollversion, 'none'), coalesce(actual, 'none'))
FROM pg_database, pg_database_collation_actual_version(oid) AS actual
WHERE datallowconn AND datname <> 'template0' AND datcollversion IS DISTINCT FROM actual
UNION ALL
SELECT format('collation %s (%s, now %s)', collname, collversion, coalesce(actual, 'none'))
FROM used, pg_collation_actual_version(used.oid) AS actual
WHERE collversion <> coalesce(actual, '')
ORDER BY 1
