-- What must a restored dump of this database have? A line for each thing, the same from PostgreSQL 9.6 on. For psql.
-- Tables of extensions are left out: another version of an extension has other rows.
SET client_encoding = 'UTF8';
SELECT format(CASE relkind WHEN 'r' THEN 'SELECT %L || count(*) || '' rows'' FROM ONLY %I.%I'
        ELSE 'SELECT %L || ''sequence at '' || last_value || '', called: '' || is_called FROM %I.%I' END,
    format('%s.%s of %s: ', nspname, relname, current_database()), nspname, relname)
FROM pg_class AS class JOIN pg_namespace AS schema ON schema.oid = relnamespace
WHERE relkind IN ('r', 'S') AND nspname !~ '^pg_' AND nspname <> 'information_schema' AND NOT EXISTS (
    SELECT FROM pg_depend WHERE (classid, objid, deptype) = ('pg_class'::regclass, class.oid, 'e'))
\gexec
SELECT format('%s large objects of %s', count(*), current_database()) FROM pg_largeobject_metadata
UNION ALL SELECT format('extension %s of %s', extname, current_database()) FROM pg_extension
UNION ALL SELECT format('role %s', rolname) FROM pg_roles WHERE rolname !~ '^pg_' AND current_database() = 'postgres'
UNION ALL SELECT format('prepared transaction %s', gid) FROM pg_prepared_xacts WHERE database = current_database();
