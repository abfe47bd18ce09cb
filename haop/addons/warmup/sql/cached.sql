-- Which pages are in the cache? In batches, in the order of their files; only of databases that have at least so many
-- bytes there. Needs declare.sql.
WITH cached AS (
    SELECT database, tablespace, filenode, fork, page,
        count(*) OVER (PARTITION BY database) AS of_database,
        (row_number() OVER (PARTITION BY database, tablespace, filenode, fork ORDER BY page) - 1) / %(batch)s AS batch
    FROM pg_temp.haop_cached() AS (
        id int, filenode oid, tablespace oid, database oid, fork smallint, page bigint, dirty bool, uses smallint, pins int)
    WHERE fork < 3  -- not the init fork of an unlogged table
)
SELECT datname::text AS database, tablespace, filenode, (ARRAY['main', 'fsm', 'vm'])[fork + 1] AS fork,
    array_agg(page ORDER BY page) AS pages
FROM cached
JOIN pg_database ON pg_database.oid = cached.database
WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2
    AND of_database * current_setting('block_size')::int >= %(least)s
GROUP BY datname, tablespace, filenode, cached.fork, batch
HAVING count(*) >= 8  -- the standby reads fewer pages sooner than it could be asked to
ORDER BY datname, tablespace, filenode, cached.fork, batch
