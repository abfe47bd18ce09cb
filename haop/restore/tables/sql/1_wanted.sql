-- The numbered files run in this order, in one session of psql in a restored copy that is deleted afterwards. They move
-- the objects to restore into new schemas, for pg_dump. PostgreSQL 15 and newer.
--
-- DDL and queries on a table may call any user's functions, even while they are planned. So the superuser only reads and
-- updates catalogs. Variables: wish (JSON), new (the first new schema), folder (has the file "live", and gets the results).
--
-- This file finds the tables that were asked for.
UPDATE pg_event_trigger SET evtenabled = 'D';
SET jit = off;
SET client_min_messages = error;
SELECT set_config('haop.new', :'new', false);

CREATE TEMP TABLE asked AS  -- without a name: the whole schema
SELECT place, (each ->> 0)::name AS schema, (each ->> 1)::name AS name
FROM jsonb_array_elements(:'wish'::jsonb -> 'asked') WITH ORDINALITY AS list (each, place);

-- Relations that an extension has registered: it would not know a restored one that took such a name.
CREATE TEMP TABLE managed (oid oid, what text);
INSERT INTO managed SELECT objid, 'table of the extension ' || extname FROM pg_depend
JOIN pg_extension ON pg_extension.oid = refobjid WHERE classid = 'pg_class'::regclass AND deptype = 'e';
SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'timescaledb') AS has_timescaledb \gset
\if :has_timescaledb
    INSERT INTO managed SELECT oid, what FROM (
        SELECT schema_name, table_name, 'hypertable' FROM _timescaledb_catalog.hypertable
        UNION ALL SELECT user_view_schema, user_view_name, 'continuous aggregate' FROM _timescaledb_catalog.continuous_agg
    ) AS named (schema, name, what) JOIN pg_class ON oid = to_regclass(format('%I.%I', schema, name));
    INSERT INTO managed SELECT inhrelid, 'chunk' FROM managed JOIN pg_inherits ON inhparent = oid WHERE what = 'hypertable';
\endif
ANALYZE managed;
CREATE TEMP VIEW chunks AS SELECT oid FROM managed WHERE what = 'chunk';

DO $$
DECLARE
    each record;
BEGIN
    FOR each IN
        SELECT schema, name, pg_namespace.oid AS namespace, pg_class.oid, relkind, relpersistence,
            quote_ident(schema) || '.' || quote_ident(name) AS wanted
        FROM asked LEFT JOIN pg_namespace ON nspname = schema
        LEFT JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = name ORDER BY place
    LOOP
        IF each.name IS NULL THEN
            CONTINUE WHEN each.namespace IS NOT NULL;
            RAISE 'there was no schema % then; schemas: %', quote_ident(each.schema), array_to_string(ARRAY(
                SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)' ORDER BY 1 LIMIT 20), ', ');
        ELSIF each.oid IS NULL THEN
            RAISE 'there was no table % then; tables of that schema: %', each.wanted, coalesce(nullif(array_to_string(ARRAY(
                SELECT tablename FROM pg_tables WHERE schemaname = each.schema ORDER BY 1 LIMIT 20), ', '), ''), 'none');
        ELSIF each.relkind NOT IN ('r', 'p') THEN
            RAISE '% is not a table', each.wanted;
        ELSIF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = each.oid AND attnum > 0 AND NOT attisdropped) THEN
            RAISE '% has no columns', each.wanted;
        ELSIF each.relkind = 'r' AND each.relpersistence <> 'p' THEN
            RAISE '% is unlogged: backups do not have its rows', each.wanted;
        END IF;
        -- pg_dump leaves out a table of an extension.
        DELETE FROM pg_depend WHERE deptype = 'e' AND (
            classid = 'pg_class'::regclass AND objid = each.oid OR classid = 'pg_type'::regclass AND objid IN (
                SELECT unnest(ARRAY[oid, typarray]) FROM pg_type WHERE typrelid = each.oid));
    END LOOP;
END $$;

-- One number for an object of any catalog.
CREATE FUNCTION pg_temp.key(classid oid, objid oid) RETURNS bigint IMMUTABLE RETURN classid::bigint << 32 | objid::bigint;

-- The catalogs whose objects can be restored, with the prefix of their columns.
CREATE TEMP TABLE catalogs (classid regclass, prefix text, kind text);
INSERT INTO catalogs VALUES
    ('pg_class', 'rel', 'TABLE'), ('pg_type', 'typ', 'TYPE'), ('pg_proc', 'pro', 'ROUTINE'),
    ('pg_collation', 'coll', 'COLLATION'), ('pg_operator', 'opr', 'OPERATOR'), ('pg_statistic_ext', 'stx', 'STATISTICS'),
    ('pg_ts_config', 'cfg', 'TEXT SEARCH CONFIGURATION'), ('pg_ts_dict', 'dict', 'TEXT SEARCH DICTIONARY');

CREATE TEMP TABLE objects (key bigint PRIMARY KEY, classid oid, objid oid, home name, name name, owner oid, kind text);
SELECT format(
    'INSERT INTO objects SELECT pg_temp.key(c.tableoid, c.oid), c.tableoid, c.oid, nspname, %2$sname, %2$sowner, %3$L
    FROM %1$s AS c JOIN pg_namespace AS n ON n.oid = %2$snamespace WHERE c.oid >= 16384 AND nspname !~ ''^pg_(toast|temp)''',
    classid, prefix, kind
) FROM catalogs \gexec
UPDATE objects SET kind = CASE relkind
    WHEN 'v' THEN 'VIEW' WHEN 'm' THEN 'MATERIALIZED VIEW' WHEN 'S' THEN 'SEQUENCE' WHEN 'f' THEN 'FOREIGN TABLE'
    WHEN 'i' THEN 'INDEX' WHEN 'I' THEN 'INDEX' WHEN 'c' THEN NULL ELSE kind END
FROM pg_class WHERE (pg_class.tableoid, oid) = (classid, objid);
-- No statement names an array type or the type of a table's rows.
UPDATE objects SET kind = NULL FROM pg_type WHERE (pg_type.tableoid, pg_type.oid) = (classid, objid) AND (
    typelem <> 0 AND typtype = 'b' OR EXISTS (SELECT FROM pg_class WHERE oid = typrelid AND relkind <> 'c'));
CREATE INDEX ON objects (name);
ANALYZE objects;

-- The top-level object of each part: the table of an index, the element of an array type, the extension of a function.
CREATE TEMP TABLE parts AS
WITH RECURSIVE step (part, whole) AS (
    SELECT pg_temp.key(classid, objid), pg_temp.key(refclassid, refobjid) FROM pg_depend
    WHERE deptype IN ('i', 'e') AND (classid, objid) <> (refclassid, refobjid)
    UNION SELECT pg_temp.key('pg_class'::regclass, indexrelid), pg_temp.key('pg_class'::regclass, indrelid) FROM pg_index
    UNION SELECT pg_temp.key(tableoid, oid), pg_temp.key('pg_class'::regclass, adrelid) FROM pg_attrdef
    UNION SELECT pg_temp.key(tableoid, oid), pg_temp.key('pg_class'::regclass, stxrelid) FROM pg_statistic_ext
    UNION SELECT pg_temp.key(tableoid, oid), pg_temp.key('pg_type'::regclass, contypid) FROM pg_constraint WHERE contypid <> 0
    UNION SELECT pg_temp.key(tableoid, oid), pg_temp.key('pg_class'::regclass, conrelid) FROM pg_constraint
    WHERE conrelid <> 0 AND contype NOT IN ('f', 't')
), up (part, whole) AS (
    SELECT part, whole FROM step
    UNION SELECT key, key FROM objects
    UNION SELECT pg_temp.key(tableoid, oid), pg_temp.key(tableoid, oid) FROM pg_extension WHERE oid >= 16384
    UNION SELECT up.part, step.whole FROM up JOIN step ON step.part = up.whole
)
SELECT part, whole FROM up WHERE NOT EXISTS (SELECT FROM step WHERE step.part = up.whole);
CREATE INDEX ON parts (part);
ANALYZE parts;

CREATE TEMP TABLE wanted AS
SELECT key, kind, min(place) AS place
FROM asked JOIN objects ON home = schema AND (asked.name IS NULL OR objects.name = asked.name AND kind = 'TABLE')
JOIN parts ON part = key AND whole = key
WHERE kind <> 'FOREIGN TABLE'
    AND NOT (kind = 'VIEW' AND objid IN (SELECT oid FROM managed))
    -- Only a superuser can create these.
    AND NOT EXISTS (SELECT FROM pg_proc JOIN pg_language ON pg_language.oid = prolang
        WHERE (pg_proc.tableoid, pg_proc.oid) = (classid, objid) AND NOT lanpltrusted AND prokind <> 'a')
    AND NOT EXISTS (SELECT FROM pg_type WHERE (tableoid, oid) = (classid, objid) AND typtype IN ('b', 'p'))
GROUP BY key, kind;
-- A restored hypertable has the rows of its chunks already.
DELETE FROM wanted USING pg_inherits WHERE key = pg_temp.key('pg_class'::regclass, inhrelid) AND inhrelid IN (TABLE chunks)
    AND pg_temp.key('pg_class'::regclass, inhparent) IN (SELECT key FROM wanted);
