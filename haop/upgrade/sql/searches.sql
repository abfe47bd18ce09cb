-- Which queries show whether an index for text search or a generated tsvector has what this version computes? Each one
-- returns true if a sample of the table's rows has one that it misses. The second sample is of rows beyond ASCII.
WITH keys AS (
    SELECT format('the index %s', indexrelid::regclass) AS title, indrelid::regclass AS relation, opcname,
        format('REINDEX INDEX %s', indexrelid::regclass) AS remedy, pg_get_indexdef(indexrelid, position::int, false) AS key,
        coalesce(pg_get_expr(indpred, indrelid), 'true') AS predicate
    FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid,
        unnest(indclass::oid[], indkey::int2[]) WITH ORDINALITY AS part (class, attribute, position), pg_opclass
    WHERE pg_opclass.oid = class AND indisvalid AND relkind = 'i' AND relpersistence <> 't' AND pg_opclass.opcmethod <> 403  -- btree
        AND (opcname IN ('gin_trgm_ops', 'gist_trgm_ops') OR opcname = 'tsvector_ops' AND attribute = 0)
), samples (rows) AS (
    VALUES ('true'), ($$octet_length(ROW(whole.*)::text) <> length(ROW(whole.*)::text)$$)
)
SELECT title, remedy, format(
    $$WITH haop_sample AS MATERIALIZED (
        SELECT ctid::text AS id, (%1$s) AS value FROM ONLY %2$s AS whole WHERE %3$s AND %4$s LIMIT 500)
    SELECT EXISTS (SELECT FROM haop_sample WHERE length(value) BETWEEN 1 AND 2000 AND NOT EXISTS (
        SELECT FROM ONLY %2$s WHERE %3$s AND (%1$s) %5$s AND ctid::text = haop_sample.id OFFSET 0))$$,
    key, relation, predicate, rows, CASE opcname
        WHEN 'tsvector_ops' THEN $$@@ (SELECT string_agg(array_to_tsvector(ARRAY[word])::text, ' & ')
            FROM unnest(tsvector_to_array(haop_sample.value)) AS word)::tsquery$$
        ELSE $$LIKE regexp_replace(haop_sample.value, '[\\%_]', '\\\&', 'g')$$ END)
FROM keys, samples
UNION ALL
SELECT format('the column %s.%I', attrelid::regclass, attname), (
        SELECT format('UPDATE %s SET %2$I = %2$I', adrelid::regclass, source.attname) FROM pg_attribute AS source
        WHERE source.attrelid = adrelid AND source.attnum = substring(adbin::text, ':varattno (\d+)')::int),
    format('SELECT bool_or(%1$I IS DISTINCT FROM (%2$s)) FROM (SELECT * FROM %3$s AS whole WHERE %4$s LIMIT 500) AS sample',
        attname, pg_get_expr(adbin, adrelid), attrelid::regclass, rows)
FROM pg_attribute JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) JOIN pg_class ON pg_class.oid = attrelid, samples
WHERE attgenerated = 's' AND atttypid = 'tsvector'::regtype AND relkind = 'r' AND relpersistence <> 't'
UNION ALL  -- filled by a trigger or the application: an earlier version has left capitals in its words
SELECT format('the column %s.%I', attrelid::regclass, attname), 'compute it again, as your application or its trigger does',
    format($$SELECT bool_or(ARRAY[word] <> ts_lexize('simple', word) AND word !~ '[A-Z]') FROM (SELECT %I AS value FROM %s AS whole WHERE %s LIMIT 500) AS sample,
        unnest(tsvector_to_array(value)) AS word$$, attname, attrelid::regclass, rows)
FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid, samples
WHERE attgenerated = '' AND atttypid = 'tsvector'::regtype AND relkind IN ('r', 'm') AND relispopulated AND relpersistence <> 't'
    AND rows <> 'true' AND (SELECT datlocprovider <> 'c' FROM pg_database WHERE datname = current_database())
