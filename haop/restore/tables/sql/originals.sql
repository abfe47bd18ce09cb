-- Compares a restored table with the live table of its former name; no row if there is none. PostgreSQL 14 and later.
SELECT live.oid = %(oid)s::oid AS is_same,
    EXISTS (
        SELECT FROM pg_index WHERE indrelid = live.oid AND indisunique AND indisvalid AND indpred IS NULL
            AND (indkey::int2[])[0:indnkeyatts - 1] <@ ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = live.oid AND attnotnull)
    ) AS has_key,
    ARRAY(
        SELECT attname::text FROM pg_attribute AS earlier
        WHERE attrelid = copy.oid AND attnum > 0 AND NOT attisdropped AND NOT EXISTS (
            SELECT FROM pg_attribute
            WHERE (attrelid, attname, atttypid, atttypmod) = (live.oid, earlier.attname, earlier.atttypid, earlier.atttypmod))
        ORDER BY attnum
    ) AS lost_columns,
    pg_relation_size(live.oid) > 0
        OR EXISTS (SELECT FROM pg_partition_tree(live.oid) WHERE pg_relation_size(relid) > 0) AS has_rows
FROM pg_class AS live JOIN pg_namespace AS home ON home.oid = live.relnamespace,
    pg_class AS copy JOIN pg_namespace AS new ON new.oid = copy.relnamespace
WHERE (home.nspname, live.relname, new.nspname, copy.relname) = (%(home)s::name, %(name)s::name, %(schema)s::name, %(name)s::name)
