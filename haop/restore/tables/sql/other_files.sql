-- The files that a recovery of some tables does not need: the largest ones of the other live tables and of their indexes.
-- A table that was dropped or rewritten since has a file that is not live, so that file is never among them. An extension may
-- keep rows of a table in its own ones. Nothing here waits for a lock. PostgreSQL 15 and newer.
WITH RECURSIVE needed (oid) AS (
    SELECT unnest(%s::oid[])
    UNION SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e'
    UNION SELECT oid FROM pg_class WHERE relnamespace::regnamespace::text ~ '^_timescaledb'
    UNION SELECT inhrelid FROM needed JOIN pg_inherits ON inhparent = oid
), others AS (
    SELECT unnest(ARRAY[oid, reltoastrelid]) AS oid FROM pg_class
    WHERE oid >= 16384 AND relkind IN ('r', 'm') AND relpersistence = 'p' AND oid NOT IN (TABLE needed)
)
SELECT oid::text, ARRAY(
    SELECT relfilenode::text FROM pg_class, pg_stat_file(pg_relation_filepath(oid), true)
    WHERE oid IN (TABLE others UNION SELECT indexrelid FROM pg_index WHERE indrelid IN (TABLE others)) AND size >= 262144
    ORDER BY size DESC LIMIT 10000)
FROM pg_database WHERE datname = current_database() AND current_setting('full_page_writes')::bool
