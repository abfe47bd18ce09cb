-- The tables that have the rows of these tables, each with its stored columns, and with the numbers of the columns by which
-- its rows are matched: the primary key, or else a unique index on columns that are not null. PostgreSQL 15 and newer.
-- A restored copy is physical, so a table has the same OID there.
WITH RECURSIVE down (root, oid) AS (
    SELECT root, root FROM unnest(ARRAY[{roots}]::oid[]) AS root
    UNION SELECT root, inhrelid FROM down JOIN pg_inherits ON inhparent = oid
)
SELECT members.*, key_index, key, (
    SELECT coalesce(jsonb_agg(jsonb_build_array(attnum, quote_ident(attname), format_type(atttypid, atttypmod)) ORDER BY attnum), '[]')
    FROM pg_attribute WHERE attrelid = oid AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
) AS columns
FROM (
    SELECT oid, min(root) AS root FROM down JOIN pg_class USING (oid) WHERE relkind = 'r' AND relpersistence = 'p' AND {is_wanted}
    GROUP BY oid
) AS members LEFT JOIN LATERAL (
    SELECT indexrelid AS key_index, key FROM pg_index, LATERAL (SELECT (indkey::int2[])[0:indnkeyatts - 1]) AS part (key)
    WHERE indrelid = oid AND (indisprimary OR indisunique AND NOT indisexclusion AND indisvalid AND indpred IS NULL AND key <@ ARRAY(
        SELECT attnum FROM pg_attribute WHERE attrelid = indrelid AND attnum > 0 AND attnotnull))
    ORDER BY indisprimary DESC, indisreplident DESC, indexrelid LIMIT 1
) AS keys ON true
