-- What does this database of the primary have that WAL does not carry? One row for each object: its kind and its name.
-- PostgreSQL 15 and newer; needs a superuser.
SELECT 'unlogged table', oid::regclass::text FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'
UNION ALL
-- A sequence that only an unlogged table owns begins again together with that table, which is harmless.
SELECT 'unlogged sequence', oid::regclass::text
FROM pg_class AS sequence
WHERE relpersistence = 'u' AND relkind = 'S' AND NOT EXISTS (
    SELECT FROM pg_depend JOIN pg_class AS owner ON owner.oid = refobjid
    WHERE classid = 'pg_class'::regclass AND objid = sequence.oid AND refclassid = 'pg_class'::regclass
        AND owner.relpersistence = 'u')
UNION ALL
SELECT 'session', 'temporary tables' WHERE EXISTS (SELECT FROM pg_class WHERE relpersistence = 't' AND relkind = 'r')
UNION ALL
SELECT 'extension', extname::text FROM pg_extension WHERE extname IN ('pg_cron', 'pg_stat_statements')
ORDER BY 1, 2
