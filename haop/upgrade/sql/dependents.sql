-- What in this database stores a result of these functions, or uses these operator classes? Also through functions that
-- call them: a body that is only text counts if it has the name as a word.
WITH RECURSIVE own AS MATERIALIZED (
    SELECT oid, lower(proname::text COLLATE "C") AS name, prosqlbody::text AS tree,
        regexp_split_to_array(lower(prosrc COLLATE "C"), '[^a-z0-9_\x80-\x10ffff]+') AS words
    FROM pg_proc WHERE oid >= 16384 AND prolang NOT IN (12, 13)  -- internal, C
), changed AS (
    SELECT oid, proname::text COLLATE "C" AS name FROM pg_proc WHERE proname = ANY (%(functions)s::text[])
    UNION SELECT own.oid, own.name FROM changed
        JOIN own ON changed.name = ANY (words) OR strpos(tree, 'funcid ' || changed.oid || ' ') > 0
), pattern AS (
    SELECT 'funcid (' || string_agg(oid::text, '|') || ') ' AS calls FROM changed
), found (kind, id, relation, attribute) AS (
    SELECT 'index', indexrelid, indrelid, NULL::name FROM pg_index, pattern
    WHERE indisvalid AND (concat(indexprs, indpred) ~ calls
        OR EXISTS (SELECT FROM pg_opclass WHERE oid = ANY (indclass) AND opcname = ANY (%(classes)s::text[])))
    UNION ALL
    SELECT CASE attgenerated WHEN 's' THEN 'generated column' ELSE 'column' END, attrelid, attrelid, attname
    FROM pattern, pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attnum > 0 AND NOT attisdropped AND attgenerated <> 'v' AND (attgenerated = 's' AND adbin::text ~ calls
        OR atttypid = 'tsvector'::regtype AND 'to_tsvector' = ANY (%(functions)s::text[]))
        AND attrelid IN (SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND NOT relispartition)
    UNION ALL
    SELECT 'materialised view', ev_class, ev_class, NULL FROM pg_rewrite JOIN pg_class ON pg_class.oid = ev_class, pattern
    WHERE relkind = 'm' AND relispopulated AND (ev_action::text ~ calls OR 'to_tsvector' = ANY (%(functions)s::text[])
        AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = ev_class AND atttypid = 'tsvector'::regtype))
    UNION ALL
    SELECT 'partition key of', partrelid, partrelid, NULL FROM pg_partitioned_table, pattern WHERE partexprs::text ~ calls
)
SELECT kind, id, format('%%s.%%I', relnamespace::regnamespace, relname) || coalesce('.' || quote_ident(attribute), ''),
    relation::regclass::text, coalesce((SELECT attnum FROM pg_attribute WHERE (attrelid, attname) = (id, attribute)), 0)
FROM found JOIN pg_class ON pg_class.oid = id WHERE id >= 16384 AND relkind <> 'I' AND relpersistence <> 't' ORDER BY 1, 3
