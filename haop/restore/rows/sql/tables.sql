-- All that an undo relies on, as JSON with a digest: a row for each table of members.sql, and one for each foreign key from
-- or to them. See haop/restore/rows/tables.py. PostgreSQL 15 and newer. It keeps no lock on a table.
-- Any role gets the same text, if search_path is pg_catalog and the time zone is UTC.
WITH RECURSIVE members AS (
{members}
), ancestors (member, oid) AS (
    SELECT oid, oid FROM members UNION SELECT member, inhparent FROM ancestors JOIN pg_inherits ON inhrelid = oid
), referred AS (
    SELECT member, oid FROM ancestors JOIN pg_class USING (oid) WHERE member = oid OR relkind = 'p'
), bases (type, base) AS (
    SELECT atttypid, atttypid FROM pg_attribute JOIN members ON oid = attrelid
    UNION SELECT type, typbasetype FROM bases JOIN pg_type ON oid = base AND typtype = 'd'
), contents (type, content) AS (
    TABLE bases
    UNION SELECT type, next FROM contents JOIN pg_type ON oid = content, LATERAL (
        VALUES (typelem), (typbasetype) UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0
    ) AS below (next)
), types AS (
    -- The input of a domain runs its checks, also inside an array, a row or a range.
    SELECT type, base, CASE
        WHEN t.typtype = 'e' OR t.typtype IN ('r', 'm') AND t.oid < 16384 OR t.typtype = 'b' AND coalesce(element.typtype, 'b') IN ('b', 'e')
        THEN format_type(base, -1) END AS stored_as,
        type IN (SELECT type FROM contents WHERE content = 'money'::regtype) AS has_money
    FROM bases JOIN pg_type AS t ON t.oid = base AND t.typtype <> 'd' LEFT JOIN pg_type AS element ON element.oid = t.typelem
), operators AS NOT MATERIALIZED (
    SELECT o.oid, jsonb_build_object(
        'operator', format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname),
        'left_type', (SELECT format_type(oid, -1) FROM pg_type WHERE oid = oprleft AND typtype <> 'p'),
        'right_type', (SELECT format_type(oid, -1) FROM pg_type WHERE oid = oprright AND typtype <> 'p')
    ) AS test FROM pg_operator AS o
), indexes AS (
    SELECT indrelid, indexrelid, jsonb_build_object(
        'name', quote_ident(relname), 'is_key', (indexrelid = key_index) IS TRUE, 'is_exclusion', indisexclusion, 'is_immediate', indimmediate,
        'are_nulls_equal', indnullsnotdistinct, 'predicate', pg_get_expr(indpred, indrelid),
        'columns', ARRAY(
            SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = indrelid AND attnum > 0 AND (
                attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) OR attnum IN (
                    SELECT refobjsubid FROM pg_depend
                    WHERE (classid, objid, refobjid) = ('pg_class'::regclass, indexrelid, indrelid))
            ) ORDER BY attnum),
        'terms', ARRAY(
            SELECT test || jsonb_build_object(
                'left', pg_get_indexdef(indexrelid, place, false), 'right', pg_get_indexdef(indexrelid, place, false),
                'collation', nullif(indcollation[place - 1], 0)::regcollation::text)
            FROM generate_series(1, indnkeyatts) AS place JOIN pg_opclass ON pg_opclass.oid = indclass[place - 1]
            JOIN operators ON operators.oid = coalesce(
                (SELECT conexclop[place] FROM pg_constraint WHERE conindid = indexrelid AND conrelid = indrelid AND contype <> 'f'),
                (SELECT amopopr FROM pg_amop
                    WHERE (amopfamily, amoplefttype, amoprighttype, amopstrategy) = (opcfamily, opcintype, opcintype, 3)))
            ORDER BY place)
    ) AS description
    FROM members JOIN pg_index ON indrelid = members.oid JOIN pg_class ON pg_class.oid = indexrelid
    WHERE (indisunique OR indisexclusion) AND indisready
), large AS (
    SELECT pg_partition_root(inhrelid)::oid FROM pg_inherits JOIN pg_class ON oid = inhrelid AND relkind = 'r' AND relispartition
    GROUP BY 1 HAVING count(*) > 100
), keys AS (
    -- A key to a partitioned table has a further row for each partition.
    SELECT k.oid, jsonb_build_object(
        'name', quote_ident(conname), 'child_oid', conrelid::bigint, 'child', conrelid::regclass::text,
        'parent_oid', confrelid::bigint, 'parent', confrelid::regclass::text, 'is_partitioned', parent.relkind = 'p',
        'parent_root', coalesce(pg_partition_root(confrelid)::oid, confrelid)::bigint,
        'has_many_partitions', confrelid IN (TABLE large), 'has_action', (confdeltype, confupdtype) <> ('a', 'a'),
        'terms', ARRAY(
            SELECT test || jsonb_build_object(
                'left', quote_ident(p.attname), 'right', quote_ident(c.attname),
                'collation', nullif(p.attcollation, 0)::regcollation::text)
            FROM generate_subscripts(conkey, 1) AS place JOIN operators ON operators.oid = conpfeqop[place]
            JOIN pg_attribute AS p ON (p.attrelid, p.attnum) = (confrelid, confkey[place])
            JOIN pg_attribute AS c ON (c.attrelid, c.attnum) = (conrelid, conkey[place]) ORDER BY place)
    ) AS description
    FROM pg_constraint AS k JOIN pg_class AS child ON child.oid = conrelid AND child.relkind = 'r'
    JOIN pg_class AS parent ON parent.oid = confrelid
    WHERE contype = 'f' AND (confrelid IN (SELECT oid FROM referred) OR conrelid IN (SELECT oid FROM members))
        AND NOT EXISTS (SELECT FROM pg_constraint AS above WHERE above.oid = k.conparentid AND above.conrelid = k.conrelid)
), sequences AS (
{sequences}
), counters AS (
    SELECT DISTINCT member, jsonb_build_array(quote_ident(attname), sequence::regclass::text, seqincrement > 0, seqmin, seqmax) AS counter
    FROM ancestors JOIN sequences ON relation = oid JOIN pg_sequence ON seqrelid = sequence AND NOT seqcycle
    JOIN pg_attribute ON (attrelid, attnum) = (relation, number) JOIN types ON type = atttypid
    WHERE base IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype, 'numeric'::regtype)
), tables AS (
SELECT members.oid, jsonb_build_object(
    'oid', members.oid::bigint, 'root', root::bigint, 'sql_name', members.oid::regclass::text,
    'schema', nspname, 'name', relname, 'owner', pg_get_userbyid(relowner),
    'columns', ARRAY(
        SELECT jsonb_build_object(
            'name', quote_ident(attname), 'number', attnum, 'type', format_type(atttypid, atttypmod), 'stored_as', stored_as,
            'collation', nullif(attcollation, 0)::regcollation::text, 'is_required', attnotnull, 'is_fixed', attidentity = 'a',
            'has_money', has_money, 'is_virtual', attgenerated = 'v', 'generated', (
                SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE (adrelid, adnum) = (attrelid, attnum) AND attgenerated <> ''),
            'default', CASE WHEN atthasmissing THEN quote_literal(array_to_string(attmissingval, '')) ELSE coalesce(
                (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE (adrelid, adnum) = (attrelid, attnum) AND attgenerated = ''),
                (SELECT pg_get_expr(typdefaultbin, 0) FROM pg_type WHERE oid = atttypid)) END)
        FROM pg_attribute JOIN types ON type = atttypid WHERE attrelid = members.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum),
    'indexes', coalesce(own_indexes, '[]'),
    'checks', ARRAY(
        SELECT jsonb_build_array(quote_ident(conname), pg_get_expr(conbin, conrelid), ARRAY(
            SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = conrelid AND attnum = ANY (conkey) AND attnum > 0 ORDER BY attnum))
        FROM pg_constraint
        WHERE conrelid = members.oid AND contype = 'c' AND to_jsonb(pg_constraint) -> 'conenforced' IS DISTINCT FROM 'false' ORDER BY oid),
    'referred_as', referred_as, 'sequences', coalesce(own_counters, '[]')
) AS description
FROM members JOIN pg_class USING (oid) JOIN pg_namespace ON pg_namespace.oid = relnamespace
JOIN (SELECT member, jsonb_agg(oid::bigint ORDER BY oid) AS referred_as FROM referred GROUP BY 1) AS r ON r.member = members.oid
LEFT JOIN (SELECT member, jsonb_agg(counter ORDER BY counter) AS own_counters FROM counters GROUP BY 1) AS c ON c.member = members.oid
LEFT JOIN (
    SELECT indrelid, jsonb_agg(description ORDER BY description ->> 'name' COLLATE "C") AS own_indexes FROM indexes GROUP BY 1
) AS i ON indrelid = members.oid
)
-- The text is sent as bytes, because that of a database in SQL_ASCII need not be UTF-8.
SELECT is_key, convert_to(description::text, CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END::name),
    encode(sha256(convert_to((description - 'root')::text, getdatabaseencoding())), 'hex') AS digest
FROM (SELECT true, * FROM keys UNION ALL SELECT false, * FROM tables) AS described (is_key, oid, description) ORDER BY oid
