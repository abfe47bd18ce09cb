-- Which tables contain rows themselves? Ordinary tables, partitions and populated materialized views; all or only the
-- named ones; without system tables and temporary tables. PostgreSQL 15 and newer. calls_user_functions: an index or statistics
-- object of the table calls a user-defined function. Planning a query could then run that function with the reader's
-- rights (eval_const_expressions of clauses.c, called by plancat.c). Built-in functions have no entries in pg_depend.
WITH calling AS MATERIALIZED (
    SELECT coalesce(indrelid, stxrelid) AS relation
    FROM pg_depend
    LEFT JOIN pg_index ON classid = 'pg_class'::regclass AND indexrelid = objid
    LEFT JOIN pg_statistic_ext ON classid = 'pg_statistic_ext'::regclass AND pg_statistic_ext.oid = objid
    WHERE refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass)
)
SELECT
    namespace.nspname::text AS schema,
    class.relname::text AS name,
    format('%%I.%%I', namespace.nspname, class.relname) AS quoted,
    class.oid::bigint AS oid,
    class.relkind = 'm' AS materialized,
    class.relpersistence = 'u' AS unlogged,
    EXISTS (SELECT FROM calling WHERE relation = class.oid) AS calls_user_functions,
    (SELECT relname::text FROM pg_class WHERE oid = class.reltoastrelid) AS toast,
    coalesce(pg_relation_size(class.oid), 0) + coalesce(pg_relation_size(class.reltoastrelid), 0) AS bytes
FROM pg_class AS class
JOIN pg_namespace AS namespace ON namespace.oid = class.relnamespace
WHERE (class.relkind = 'r' OR (class.relkind = 'm' AND class.relispopulated))
    AND class.relpersistence <> 't'
    AND namespace.nspname NOT LIKE 'pg\_%%'
    AND namespace.nspname <> 'information_schema'
    AND (%(only)s::text[] IS NULL OR class.oid = ANY(%(only)s::text[]::regclass[]))
ORDER BY namespace.nspname, class.relname
