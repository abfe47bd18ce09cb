-- The tables that have the rows of these tables, each with a checksum of its columns and its primary key. PostgreSQL 15
-- and newer. A restored copy is physical, so a table has the same OID there.
WITH RECURSIVE down (root, oid) AS (
    SELECT root, root FROM unnest(ARRAY[{roots}]::oid[]) AS root
    UNION SELECT root, inhrelid FROM down JOIN pg_inherits ON inhparent = oid
)
SELECT oid, min(root) AS root, encode(sha256(textsend(concat(
    ARRAY(
        SELECT (attnum, attname, atttypid, atttypmod, attgenerated)::text FROM pg_attribute
        WHERE attrelid = oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
    (SELECT conkey FROM pg_constraint WHERE conrelid = pg_class.oid AND contype = 'p')
))), 'hex') AS shape
FROM down JOIN pg_class USING (oid) WHERE relkind = 'r' AND relpersistence = 'p' GROUP BY oid, pg_class.oid
