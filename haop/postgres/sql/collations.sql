-- Which databases, and which collations used in this database, were created with another collation version than this
-- server has? PostgreSQL 15 and newer.
SELECT format('database %s (%s, now %s)', datname, datcollversion, actual)
FROM pg_database, pg_database_collation_actual_version(oid) AS actual
WHERE datallowconn AND datcollversion <> actual
UNION ALL
SELECT format('collation %s (%s, now %s)', collname, collversion, actual)
FROM pg_collation AS coll, pg_collation_actual_version(coll.oid) AS actual
WHERE collversion <> actual
    AND EXISTS (SELECT FROM pg_attribute WHERE attcollation = coll.oid AND attrelid >= 16384)
ORDER BY 1
