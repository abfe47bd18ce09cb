-- Loads pages of one file into the cache. A standby has no pages of unlogged tables, and may have fewer of a map.
WITH file AS MATERIALIZED (
    SELECT oid, pg_relation_size(oid, %(fork)s) / current_setting('block_size')::int AS pages
    FROM pg_class
    WHERE oid = (SELECT pg_filenode_relation(%(tablespace)s::oid, %(filenode)s::oid)) AND relpersistence = 'p'
)
SELECT count({schema}.haop_load(file.oid, 'buffer', %(fork)s, page, page))
FROM file
JOIN unnest(%(pages)s::bigint[]) AS page ON page < file.pages
