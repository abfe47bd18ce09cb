-- Runs as the superuser in a restored copy that is deleted afterwards, in place of the numbered files of a table restore.
-- It reads only catalogs, and writes reader.sql into the file "rows.sql". PostgreSQL 15 and newer.
UPDATE pg_event_trigger SET evtenabled = 'D';
UPDATE pg_proc SET prosecdef = false WHERE prosecdef;  -- the condition could call a superuser's function
SET client_min_messages = error;
SET jit = off;
CREATE SCHEMA :"new";
CREATE ROLE :"new" LOGIN BYPASSRLS IN ROLE pg_read_all_data;
ALTER ROLE :"new" SET lc_monetary = 'C';
SELECT format('GRANT CONNECT, TEMPORARY ON DATABASE %I TO %I', current_database(), :'new') \gexec
CREATE SCHEMA haop_rows;
SET search_path = pg_catalog, haop_rows;

CREATE TABLE haop_rows.wish AS SELECT * FROM json_to_record(:'wish')
    AS wish (chosen oid, condition text, zone interval, columns text[], kept_columns text[], kept_numbers smallint[]);
CREATE TABLE haop_rows.further AS SELECT split_part(word, ':', 1)::oid AS relation, split_part(word, ':', 2)::tid AS place
FROM regexp_split_to_table(pg_read_file(:'folder' || '/live'), '\s') AS word WHERE word <> '';

-- Each table with those that have its rows.
CREATE TABLE haop_rows.families AS
WITH RECURSIVE down (above, oid) AS (
    SELECT oid, oid FROM pg_class WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND oid >= 16384
        AND relnamespace::regnamespace::text !~ '^(haop_rows|haop_drill|restored_\d{{8}}_\d{{6}}(_\d+)?)$'
    UNION SELECT above, inhrelid FROM down JOIN pg_inherits ON inhparent = oid
)
SELECT above, down.oid AS member, above = down.oid OR whole.relkind = 'p' AS is_in_keys
FROM down JOIN pg_class AS part ON part.oid = down.oid JOIN pg_class AS whole ON whole.oid = above
WHERE part.relkind = 'r' AND part.relpersistence = 'p';

-- The key of one partition counts for all: schemas from before PostgreSQL 11 repeat it, and may have forgotten one.
CREATE TABLE haop_rows.keys AS
SELECT row_number() OVER () AS id, * FROM (
    SELECT DISTINCT coalesce(pg_partition_root(conrelid)::oid, conrelid) AS child, confrelid AS parent, test, columns,
        parent_columns, confdeltype = 'd' AS sets_default
    FROM pg_constraint, LATERAL (
        SELECT array_agg(quote_ident(c.attname) ORDER BY place) AS columns,
            array_agg(quote_ident(p.attname) ORDER BY place) AS parent_columns, string_agg(format(
            'p.%I OPERATOR(%s.%s) c.%I%s', p.attname, oprnamespace::regnamespace, oprname, c.attname,
            ' COLLATE ' || nullif(nullif(p.attcollation, c.attcollation), 0)::regcollation), ' AND ' ORDER BY place) AS test
        FROM generate_subscripts(conkey, 1) AS place JOIN pg_operator ON pg_operator.oid = conpfeqop[place]
        JOIN pg_attribute AS p ON (p.attrelid, p.attnum) = (confrelid, confkey[place])
        JOIN pg_attribute AS c ON (c.attrelid, c.attnum) = (conrelid, conkey[place])
    ) AS terms
    WHERE contype = 'f' AND conparentid = 0
) AS declared;
ANALYZE wish, families, keys;

-- The constraints and indexes that the drop of a column takes with it. Those of a partition return with their parent's.
CREATE TABLE haop_rows.parts AS
SELECT pg_constraint.tableoid AS catalog, oid, quote_ident(conname) AS name, contype = 'f' AS is_reference,
    CASE WHEN contype <> 'n' AND conparentid = 0
        THEN format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(oid))
    END AS statement
FROM pg_constraint JOIN wish ON chosen IN (conrelid, confrelid) WHERE contype <> 't'
UNION ALL
SELECT pg_class.tableoid, oid, quote_ident(relname), false,
    CASE WHEN indisvalid THEN regexp_replace(pg_get_indexdef(oid), ' ON ONLY ', ' ON ') END
FROM pg_index JOIN wish ON indrelid = chosen JOIN pg_class ON oid = indexrelid;

CREATE TABLE haop_rows.header AS
WITH RECURSIVE edges AS (
    SELECT DISTINCT c.member AS child, p.member AS parent FROM keys
    JOIN families AS c ON c.above = child AND c.is_in_keys JOIN families AS p ON p.above = parent AND p.is_in_keys
), chosen AS (
    SELECT member FROM families JOIN wish ON above = chosen
), dependents (member) AS (
    SELECT child FROM edges JOIN chosen ON member = parent UNION SELECT child FROM edges JOIN dependents ON member = parent
), ancestors (member) AS (
    (TABLE chosen UNION TABLE dependents) UNION SELECT parent FROM edges JOIN ancestors ON member = child
)
SELECT json_build_object(
    'schemas_file', pg_relation_filenode('pg_namespace')::bigint,
    'keys', ARRAY(SELECT json_build_array(id, columns, sets_default) FROM keys),
    'tables', ARRAY(
        SELECT DISTINCT ON (member) json_build_object(
            'oid', member::bigint, 'root', above::bigint, 'sql_name', member::regclass::text, 'file', pg_relation_filenode(member)::bigint,
            'root_name', (SELECT json_build_array(nspname, relname) FROM pg_class JOIN pg_namespace AS n ON n.oid = relnamespace WHERE pg_class.oid = above),
            'encoding', getdatabaseencoding(), 'is_chosen', member = ANY (ARRAY(TABLE chosen)),
            'is_dependent', member = ANY (ARRAY(TABLE dependents)), 'is_related', member = ANY (ARRAY(TABLE ancestors)),
            'has_parents', member = ANY (ARRAY(SELECT DISTINCT child FROM edges)),
            'key', coalesce((
                SELECT key FROM pg_index, LATERAL (SELECT (indkey::int2[])[0:indnkeyatts - 1]) AS part (key)
                WHERE indrelid = member AND indisunique AND indpred IS NULL
                    AND key <@ ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = member AND attnotnull)
                ORDER BY indisprimary DESC, indisreplident DESC, indexrelid LIMIT 1), '{{}}'),
            'columns', ARRAY(
                SELECT json_build_array(attnum, quote_ident(attname), format_type(atttypid, atttypmod)) FROM pg_attribute
                WHERE attrelid = member AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v' ORDER BY attnum))
        FROM families WHERE above NOT IN (SELECT inhrelid FROM pg_inherits) ORDER BY member, above),
    'definitions', (
        SELECT coalesce(json_object_agg(quote_ident(attname), json_build_object(
            'type', format_type(atttypid, atttypmod), 'collation', nullif(attcollation, typcollation)::regcollation::text,
            'default', CASE WHEN attgenerated = '' THEN pg_get_expr(adbin, adrelid) END,
            'needs', ARRAY(
                SELECT json_build_array(refclassid::bigint, refobjid::bigint, (pg_identify_object(refclassid, refobjid, 0)).identity)
                FROM pg_depend WHERE (classid, objid) = (d.tableoid, d.oid) AND deptype = 'n' AND attgenerated = ''),
            'is_required', attnotnull,
            'parts', ARRAY(
                SELECT json_build_array(name, statement) FROM parts
                WHERE statement IS NOT NULL AND (catalog, oid) IN (
                    SELECT classid, objid FROM pg_depend
                    WHERE (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, attrelid, attnum))
                ORDER BY is_reference, name),
            'had_more', attacl IS NOT NULL OR attgenerated <> '' OR EXISTS (
                SELECT FROM pg_depend WHERE (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, attrelid, attnum)
                    AND classid <> 'pg_attrdef'::regclass AND (classid, objid) NOT IN (SELECT catalog, oid FROM parts)))), '{{}}')
        FROM wish JOIN pg_attribute ON attrelid = chosen AND quote_ident(attname) = ANY (columns)
        JOIN pg_type ON pg_type.oid = atttypid LEFT JOIN pg_attrdef AS d ON (adrelid, adnum) = (attrelid, attnum)),
    'files', ({files}),
    'steps', ({steps})
)::text AS line;
-- See partial.sh. A further row may be of any table, and its parents are read, too.
CREATE TEMP TABLE sources AS
WITH RECURSIVE up (oid) AS (
    SELECT (entry ->> 'oid')::oid FROM header, json_array_elements(line::json -> 'tables') AS entry WHERE (entry ->> 'is_related')::bool
    UNION SELECT relation FROM further
    UNION SELECT p.member FROM up JOIN families AS c ON c.member = oid AND c.is_in_keys JOIN keys ON child = c.above
    JOIN families AS p ON p.above = parent AND p.is_in_keys
)
TABLE up;

\set file :folder/manifest
SELECT jsonb_object_agg(key, '[]'::jsonb) || '{{"size": 0}}' FROM unnest(ARRAY[{manifest}]) AS key \g :file
\set file :folder/rows.sql
SELECT {reader} \g :file
