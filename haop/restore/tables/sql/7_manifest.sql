-- Writes the file "manifest"; see haop/restore/tables/manifest.py.

-- A unit moves back as one: a table with its partitions or children, indexes and sequences; a range type with its constructors.
CREATE TEMP TABLE units AS
WITH RECURSIVE down (unit, key) AS (
    SELECT whole, whole FROM coming WHERE whole NOT IN (SELECT needed FROM edges JOIN coming ON key = needer WHERE how = 'owns')
    UNION SELECT unit, needed FROM down JOIN edges ON needer = key AND how = 'owns'
)
SELECT min(unit) AS unit, key AS whole FROM down GROUP BY key;  -- a child may have several parents
ANALYZE units;

-- The hash of an enum's value differs in another database, so hash partitions are filled through their root.
-- "is_selected": only TimescaleDB finds all rows of the table, because a compressed chunk has them in another one.
CREATE TEMP TABLE loads AS
SELECT row_number() OVER (ORDER BY is_selected, root.named DESC, unit, leaf.key) AS place, leaf.key, is_selected, leaf.objid::regclass AS source,
    target::regclass, (
        SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
        WHERE attrelid = target AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
    ) AS columns
FROM coming AS leaf JOIN units USING (whole) JOIN coming AS root ON root.key = unit
JOIN pg_class ON (pg_class.tableoid, oid) = (leaf.classid, leaf.objid) AND relkind = 'r' AND oid NOT IN (TABLE withheld),
LATERAL (SELECT CASE WHEN EXISTS (
    SELECT FROM pg_partition_ancestors(oid) JOIN pg_partitioned_table ON partrelid = relid AND partstrat = 'h'
) THEN root.objid ELSE leaf.objid END AS target, oid IN (SELECT oid FROM managed WHERE what IN ('hypertable', 'chunk')) AS is_selected) AS chosen;

DO $$ BEGIN
    IF EXISTS (SELECT FROM loads WHERE is_selected) AND current_setting('shared_preload_libraries') !~ 'timescaledb'
        AND EXISTS (SELECT FROM pg_attribute WHERE atttypid = to_regtype('_timescaledb_internal.compressed_data'))
    THEN
        RAISE 'compressed chunks need timescaledb in the image and in shared_preload_libraries; run haop up, then restore again';
    END IF;
END $$;

-- The tables whose number of rows haop prints, and those of them in which it must equal that of SELECT.
CREATE TEMP TABLE listed AS
SELECT key FROM coming WHERE kind = 'TABLE' AND key IN (SELECT unit FROM units UNION SELECT key FROM wanted) AND NOT partition;
CREATE TEMP TABLE counted AS TABLE listed EXCEPT SELECT key FROM gaps;

CREATE FUNCTION pg_temp.set_value(sequence regclass, OUT statement text) LANGUAGE plpgsql AS $$ BEGIN
    EXECUTE format('SELECT format(''SELECT pg_catalog.setval(%%L, %%s, %%L)'', $1, last_value, is_called) FROM %s', sequence)
    INTO statement USING sequence;
END $$;

CREATE FUNCTION pg_temp.arguments(types oid[]) RETURNS json RETURN (
    SELECT coalesce(json_agg(json_build_array(nspname, plain.typname, plain.oid <> type) ORDER BY place), '[]')
    FROM unnest(types) WITH ORDINALITY AS list (type, place) JOIN pg_type AS given ON given.oid = type
    JOIN pg_type AS plain ON plain.oid = coalesce((SELECT oid FROM pg_type WHERE oid = given.typelem AND typarray = type), type)
    JOIN pg_namespace ON pg_namespace.oid = plain.typnamespace
);

SELECT jsonb_build_object(
    'objects', ARRAY(
        SELECT json_build_object(
            'key', coming.key, 'oid', coming.objid::bigint, 'unit', unit, 'kind', coming.kind, 'schema', schema, 'name', name, 'home', home,
            'arguments', pg_temp.arguments(coalesce(proargtypes::oid[], ARRAY[oprleft, oprright])),
            'owner', pg_get_userbyid(owner), 'asked', place IS NOT NULL, 'named', named AND coming.key = whole,
            'definition', CASE WHEN named AND prokind IN ('f', 'p') THEN pg_get_functiondef(objid) END,
            'follows', coming.kind IN ('INDEX', 'SEQUENCE') AND coming.key <> unit, 'definer', coalesce(prosecdef, false),
            'private', proacl IS NOT NULL AND NOT EXISTS (SELECT FROM aclexplode(proacl) WHERE grantee = 0),
            'listed', coming.key IN (TABLE listed),
            'managed_as', (SELECT min(what) FROM managed WHERE (classid, objid) = ('pg_class'::regclass, managed.oid)),
            'has_children', coming.key IN (
                SELECT key FROM families JOIN pg_class ON pg_class.oid = head AND relkind = 'r'
                WHERE member <> head AND member IN (TABLE relations)),
            'lacks_rows', coming.key IN (SELECT key FROM gaps),
            'gaps', ARRAY(SELECT description FROM gaps WHERE gaps.key = coming.key AND member <> head ORDER BY 1)
        )
        FROM coming JOIN units USING (whole) LEFT JOIN wanted ON wanted.key = unit
        LEFT JOIN pg_proc ON (pg_proc.tableoid, pg_proc.oid) = (classid, objid)
        LEFT JOIN pg_operator ON (pg_operator.tableoid, pg_operator.oid) = (classid, objid)
        WHERE coming.kind IS NOT NULL ORDER BY place, coming.kind <> 'TABLE', coming.key <> unit, home, name, coming.key
    ),
    'needs', ARRAY(
        SELECT DISTINCT jsonb_build_array(needer.unit, needed.unit) FROM units AS needer, LATERAL (
            SELECT needed FROM edges WHERE edges.needer = needer.whole
            UNION SELECT pg_temp.key('pg_class'::regclass, inhparent) FROM pg_inherits
            WHERE pg_temp.key('pg_class'::regclass, inhrelid) = needer.whole
        ) AS next (key) JOIN units AS needed ON needed.whole = next.key WHERE needer.unit <> needed.unit
    ),
    'loads', ARRAY(
        SELECT json_build_array(
            ARRAY(SELECT key FROM families WHERE member = source),
            format($$COPY %s %s FROM STDIN (ENCODING 'SQL_ASCII')$$, target, '(' || columns || ')')
        ) FROM loads ORDER BY place
    ),
    'size', (SELECT coalesce(sum(pg_total_relation_size(source)), 0) FROM loads),
    'sequences', ARRAY(SELECT pg_temp.set_value(objid) FROM coming WHERE kind = 'SEQUENCE'),
    'extensions', ARRAY(SELECT json_build_array(name, schema) FROM extensions WHERE comes ORDER BY oid),
    'reused', ARRAY(SELECT description FROM reused ORDER BY 1),
    'used_schemas', ARRAY(SELECT home FROM reached JOIN objects USING (key) UNION SELECT schema FROM extensions ORDER BY 1),
    'authors', ARRAY(SELECT DISTINCT pg_get_userbyid(owner) FROM reached JOIN objects USING (key)),
    'homes', ARRAY(SELECT json_build_array(key, nspname, pg_get_userbyid(owner)) FROM homes JOIN subjects USING (key)),
    'steps', ARRAY(SELECT to_jsonb(steps) - 'place' || jsonb_build_object('owner', pg_get_userbyid(owner)) FROM steps ORDER BY place),
    'left_out', ARRAY(SELECT json_build_array(kind, array_agg(name ORDER BY name)) FROM left_out GROUP BY kind ORDER BY kind)
)
\set file :folder/manifest
\g :file
