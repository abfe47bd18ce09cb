-- What must a restored dump of this database have? A line for each thing, the same from PostgreSQL 9.6 on. For psql.
-- Tables of extensions are left out: another version of an extension has other rows.
-- With the variable digests, a line that begins with "values" has a checksum of each table and materialised view.
SET search_path = pg_catalog; SET TimeZone = 'UTC'; SET DateStyle = 'ISO'; SET IntervalStyle = 'postgres';
SET extra_float_digits = 1; SET bytea_output = 'hex';
SELECT set_config('client_encoding', CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END, false) \gset
WITH own AS (
    SELECT class.oid, relkind, format('%I.%I', nspname, relname) AS name
    FROM pg_class AS class JOIN pg_namespace AS schema ON schema.oid = relnamespace
    WHERE relispopulated AND nspname !~ '^pg_' AND nspname <> 'information_schema' AND NOT EXISTS (
        SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, class.oid, 'e'))
), named AS (
    SELECT *, translate(format('%s of the database %s', name, current_database()), E'\n', ' ') AS title FROM own
)
SELECT format(CASE relkind WHEN 'r' THEN 'SELECT %L || count(*) || '' rows'' FROM ONLY %s'
    ELSE 'SELECT %L || ''sequence at '' || last_value || '', called: '' || is_called FROM %s' END, title || ': ', name)
FROM named WHERE relkind IN ('r', 'S')
UNION ALL  -- by name: a dump may change the order of inherited columns
SELECT format('SELECT ''values '' || coalesce(sum((''x'' || left(md5(ROW(%s)::text), 15))::bit(60)::bigint), 0) || %L FROM ONLY %s',
    (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attname) FROM pg_attribute AS attribute
        WHERE attrelid = named.oid AND attnum > 0 AND NOT attisdropped AND to_jsonb(attribute) ->> 'attgenerated' IS DISTINCT FROM 'v'),
    CASE relkind WHEN 'r' THEN ' the table ' ELSE ' the materialised view ' END || title, name)
FROM named WHERE relkind IN ('r', 'm') AND :'digests' <> ''
\gexec
SELECT format('%s large objects of the database %s', count(*), current_database()) FROM pg_largeobject_metadata
UNION ALL SELECT format('values %s the large objects of the database %s',
    sum(('x' || left(md5(lo_get(oid, page * 1048576, 1048576)), 15))::bit(60)::bigint), current_database())
    FROM pg_largeobject_metadata, generate_series(0, (SELECT max(pageno)::bigint FROM pg_largeobject WHERE loid = oid)
        * (current_setting('block_size')::int / 4) / 1048576) AS page WHERE :'digests' <> '' HAVING count(*) > 0
UNION ALL SELECT format('extension %s of the database %s', extname, current_database()) FROM pg_extension
UNION ALL SELECT format('role %s', rolname) FROM pg_roles WHERE rolname !~ '^pg_' AND current_database() = 'postgres'
UNION ALL SELECT format('prepared transaction %s', gid) FROM pg_prepared_xacts WHERE database = current_database();
