-- Moves the objects to restore into the new schemas. Former schemas share a new one unless their names would collide. Partitions
-- begin in the second one, so that the first has the tables that were asked for.
ALTER TABLE coming ADD partition boolean DEFAULT false;
WITH partitions (key) AS (SELECT pg_temp.key(tableoid, oid) FROM pg_class WHERE relispartition)
UPDATE coming SET partition = true
WHERE whole IN (TABLE partitions UNION SELECT needed FROM edges JOIN partitions ON key = needer WHERE how = 'owns');

DO $$
DECLARE
    source record;
    target name;
BEGIN
    FOR source IN
        SELECT home, partition FROM coming LEFT JOIN wanted USING (key) GROUP BY 1, 2 ORDER BY partition, min(place), home
    LOOP
        FOR number IN 1 + source.partition::int..2147483647 LOOP
            target := concat(current_setting('haop.new'), '_' || nullif(number, 1));
            EXIT WHEN NOT EXISTS (
                SELECT FROM coming AS placed JOIN coming USING (name)
                WHERE placed.schema = target AND placed.home <> source.home
                    AND (coming.home, coming.partition) = (source.home, source.partition));
        END LOOP;
        EXECUTE format('CREATE SCHEMA IF NOT EXISTS %I', target);
        UPDATE coming SET schema = target WHERE (home, partition) = (source.home, source.partition);
    END LOOP;
    IF target IS NULL AND EXISTS (TABLE extension_data) THEN
        RAISE '--schema leaves out the tables of extensions; ask for them with --table: %',
            (SELECT string_agg(name, ', ' ORDER BY name) FROM extension_data);
    ELSIF target IS NULL THEN
        RAISE 'nothing to restore: there was no table in %, and nothing that is gone or changed since',
            (SELECT string_agg(quote_ident(schema), ', ') FROM asked);
    END IF;
END $$;

-- An extension that is in another schema in the live database is referenced in that schema.
CREATE TEMP TABLE extensions AS
SELECT key, pg_extension.oid, extname AS name, nspname AS home, comes,
    coalesce(:'wish'::jsonb -> 'extensions' ->> extname, nspname)::name AS schema
FROM pg_extension JOIN reached ON key = pg_temp.key(pg_extension.tableoid, pg_extension.oid)
JOIN pg_namespace ON pg_namespace.oid = extnamespace;
SELECT format('CREATE SCHEMA IF NOT EXISTS %I', schema) FROM extensions WHERE schema <> home AND schema <> 'pg_catalog' \gexec

CREATE TEMP TABLE moves AS
SELECT key, schema FROM coming
UNION ALL SELECT part, schema FROM extensions JOIN parts ON whole = key WHERE schema <> home;
SELECT format(
    'UPDATE %s AS c SET %snamespace = n.oid FROM moves JOIN pg_namespace AS n ON nspname = schema
    WHERE key = pg_temp.key(c.tableoid, c.oid)', classid, prefix
) FROM (SELECT classid::text, prefix FROM catalogs UNION VALUES ('pg_opclass', 'opc'), ('pg_opfamily', 'opf')) AS each \gexec

CREATE ROLE :"new" LOGIN IN ROLE pg_read_all_data;
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), :'new') \gexec
