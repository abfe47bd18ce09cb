-- Which databases, and which collations used in this database, were created with another collation version than this
-- server has? PostgreSQL 15 and newer.
-- The guard asks every minute, and loading each of the hundreds of unused collations would be slow.
WITH used AS MATERIALIZED (
    SELECT oid, collname, collversion FROM pg_collation
    WHERE oid IN (SELECT attcollation FROM pg_attribute WHERE attrelid >= 16384)
)
SELECT format('database %s (%s, now %s)', datname, datcollversion, actual)
FROM pg_database, pg_database_collation_actual_version(oid) AS actual
WHERE datallowconn AND datcollversion <> actual
UNION ALL
SELECT format('collation %s (%s, now %s)', collname, collversion, actual)
FROM used, pg_collation_actual_version(used.oid) AS actual
WHERE collversion <> actual
ORDER BY 1
