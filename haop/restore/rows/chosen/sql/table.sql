-- The live table with a name: its OID, its kind, the OID of the database, whether it has lost a column, the files of all
-- tables, and the tables that foreign keys connect with it, without their partitions. PostgreSQL 15 and newer.
WITH RECURSIVE chosen AS (
    SELECT c.oid, relkind FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE nspname::text = %s AND relname::text = %s
), edges (one, other) AS (
    SELECT conrelid, confrelid FROM pg_constraint WHERE contype = 'f' UNION SELECT inhrelid, inhparent FROM pg_inherits
), connected (oid) AS (
    SELECT oid FROM chosen
    UNION SELECT next FROM connected JOIN (TABLE edges UNION SELECT other, one FROM edges) AS both_ways (oid, next) USING (oid)
)
SELECT oid::bigint, relkind::text, (SELECT oid::bigint FROM pg_database WHERE datname = current_database()),
    EXISTS (SELECT FROM pg_attribute WHERE attrelid = chosen.oid AND attisdropped),
    (SELECT json_object_agg(oid, pg_relation_filenode(oid)::bigint) FROM pg_class WHERE relkind = 'r'),
    ARRAY(SELECT oid::bigint FROM connected JOIN pg_class USING (oid) WHERE NOT relispartition)
FROM chosen
