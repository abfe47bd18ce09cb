-- Computes again what the new version computes differently. A script of psql, for each database of a server without clients.
-- The variable `stale` has, by the OID of a database, the OID and the column's number (or 0) of each such object.
-- One query makes all statements, because the functions of a table's owner may change the session.
WITH stale AS (
    SELECT pg_class.oid AS id, relkind, relowner, (entry ->> 1)::int AS attribute
    FROM pg_database, jsonb_array_elements(:'stale'::jsonb -> pg_database.oid::text) AS entry, pg_class
    WHERE datname = current_database() AND pg_class.oid = (entry ->> 0)::oid
), steps (step, id, statements) AS (
    -- The rewrite fires no trigger. It calls those functions, so it runs with only the rights of the owner.
    SELECT 1, id, ARRAY[
        format('CREATE FUNCTION pg_temp.compute() RETURNS pg_catalog.void LANGUAGE sql SECURITY DEFINER '
            'SET search_path = "$user", public AS %L', format('ALTER TABLE %s ', id::regclass)
            || string_agg(format('ALTER COLUMN %I SET EXPRESSION AS (%s)', attname, pg_get_expr(adbin, adrelid)), ', ')),
        format('ALTER FUNCTION pg_temp.compute() OWNER TO %s', relowner::regrole),
        'SELECT pg_temp.compute()', 'DROP FUNCTION pg_temp.compute()']
    FROM stale JOIN pg_attribute ON (attrelid, attnum) = (id, attribute) JOIN pg_attrdef ON (adrelid, adnum) = (id, attribute)
    GROUP BY id, relowner
    UNION ALL SELECT 2, id, ARRAY[format('REINDEX INDEX %s', id::regclass)] FROM stale WHERE relkind = 'i'
    -- The views come last, because they may read those columns and indexes. One that reads another view is younger.
    UNION ALL SELECT 3, id, ARRAY[format('REFRESH MATERIALIZED VIEW %s', id::regclass)] FROM stale WHERE relkind = 'm'
)
SELECT statement FROM steps, unnest(statements) WITH ORDINALITY AS listed (statement, position) ORDER BY step, id, position
\gexec
