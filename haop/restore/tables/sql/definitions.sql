-- A fingerprint of each object that a table can need, to compare the live database with a restored copy. PostgreSQL 15
-- and newer; needs a superuser. It locks no table. The copy is physical, so unchanged objects have the same OIDs.
WITH columns AS (
    SELECT attrelid, string_agg(
        concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod), attcollation::regcollation), ', ' ORDER BY attnum
    ) AS list
    FROM pg_attribute WHERE attrelid >= 16384 AND attnum > 0 AND NOT attisdropped GROUP BY attrelid
), defined (classid, objid, namespace, definition) AS (
    SELECT pg_class.tableoid, oid, relnamespace, jsonb_build_array(
        relkind, list, (SELECT ev_action::text FROM pg_rewrite WHERE ev_class = pg_class.oid AND rulename = '_RETURN'),
        (SELECT ARRAY[seqincrement, seqcycle::int] FROM pg_sequence WHERE seqrelid = pg_class.oid)
    ) FROM pg_class LEFT JOIN columns ON attrelid = oid WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
    UNION ALL
    SELECT pg_type.tableoid, oid, typnamespace, jsonb_build_array(
        typtype, list, format_type(typbasetype, typtypmod), typnotnull, pg_get_expr(typdefaultbin, 0), typcollation::regcollation,
        ARRAY(SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contypid = pg_type.oid ORDER BY 1),
        (SELECT jsonb_build_array(rngsubtype::regtype, rngcollation::regcollation, rngsubopc, rngsubdiff, rngmultitypid::regtype)
            FROM pg_range WHERE rngtypid = pg_type.oid)
    ) FROM pg_type LEFT JOIN columns ON attrelid = typrelid
    UNION ALL
    SELECT tableoid, oid, pronamespace, jsonb_build_array(
        prokind, prolang, prosrc, probin, prosqlbody::text, provolatile, proisstrict, prosecdef, proconfig, proowner::regrole,
        pg_get_function_arguments(oid), pg_get_function_result(oid),
        (SELECT to_jsonb(pg_aggregate) FROM pg_aggregate WHERE aggfnoid = pg_proc.oid)
    ) FROM pg_proc
    UNION ALL
    SELECT tableoid, oid, collnamespace, to_jsonb(pg_collation) - ARRAY['oid', 'collnamespace', 'collowner', 'collversion']
    FROM pg_collation
    UNION ALL
    SELECT tableoid, oid, oprnamespace, to_jsonb(oprcode) FROM pg_operator
    UNION ALL
    SELECT tableoid, oid, dictnamespace, jsonb_build_array(dicttemplate, dictinitoption) FROM pg_ts_dict
    UNION ALL
    SELECT tableoid, oid, cfgnamespace, jsonb_build_array(cfgparser, ARRAY(
        SELECT concat_ws(' ', maptokentype, mapdict::regdictionary) FROM pg_ts_config_map WHERE mapcfg = pg_ts_config.oid
        ORDER BY maptokentype, mapseqno
    )) FROM pg_ts_config
), read AS (
    -- Reading a sequence takes a lock, and the lock table is small. Sequences that no column owns come first.
    SELECT seqrelid, seqstart, seqincrement FROM pg_sequence JOIN pg_class ON oid = seqrelid WHERE relpersistence = 'p'
    ORDER BY (SELECT min(deptype::text) FROM pg_depend
        WHERE classid = pg_class.tableoid AND objid = seqrelid AND deptype IN ('a', 'i')) NULLS FIRST, seqrelid
    LIMIT 2000
)
SELECT
    classid, objid, namespace,
    left(encode(sha256(textsend(concat(identity, ' ' || enumlabel))), 'hex'), 10) AS name,
    left(encode(sha256(convert_to(concat(definition, enumsortorder), getdatabaseencoding())), 'hex'), 10) AS definition,
    sequence.relfilenode AS file,
    coalesce(pg_sequence_last_value(seqrelid), seqstart::numeric - seqincrement) AS position
FROM defined
JOIN pg_namespace ON pg_namespace.oid = namespace AND nspname !~ '^pg_(toast_)?temp_'
CROSS JOIN pg_identify_object(classid, objid, 0)
-- Each value of an enum has a further row, so that the type still fits after ADD VALUE.
CROSS JOIN LATERAL (
    SELECT enumlabel, enumsortorder FROM pg_enum WHERE (classid, objid) = ('pg_type'::regclass, enumtypid) UNION ALL SELECT NULL, NULL
) AS labels
LEFT JOIN pg_class AS sequence ON (sequence.tableoid, sequence.oid, sequence.relkind) = (classid, objid, 'S')
LEFT JOIN read ON seqrelid = sequence.oid
WHERE objid >= 16384 AND NOT EXISTS (
    SELECT FROM pg_depend AS part
    WHERE (part.classid, part.objid, part.objsubid) = (defined.classid, defined.objid, 0) AND deptype IN ('i', 'e')
)
