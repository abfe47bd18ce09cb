-- Finds the objects that DROP ... CASCADE removes with the restored ones, and writes a step that creates each of them.
-- `Step` in manifest.py explains the columns, and facts.sql the needs. An object without statements can only be listed.
CREATE TEMP TABLE steps (
    place serial, key bigint, causes bigint[], carrier bigint, label text, kind text, name text, owner oid,
    stage text DEFAULT 'definition', statements text[], needs jsonb[] DEFAULT '{}', tables text[] DEFAULT '{}', grantor name,
    table_oid bigint
);

CREATE FUNCTION pg_temp.identity(classid oid, objid oid) RETURNS text RETURN (pg_identify_object(classid, objid, 0)).identity;
CREATE FUNCTION pg_temp.label(classid oid, objid oid, subid int = 0) RETURNS text
RETURN (SELECT type || ' ' || identity FROM pg_identify_object(classid, objid, subid));
CREATE FUNCTION pg_temp.need(fact text, key bigint = NULL) RETURNS jsonb RETURN jsonb_build_array(fact, key);
CREATE FUNCTION pg_temp.need_to_own(relation oid) RETURNS jsonb
RETURN pg_temp.need('OWN ' || pg_temp.label('pg_class'::regclass, relation), pg_temp.key('pg_class'::regclass, relation));
CREATE FUNCTION pg_temp.need_roles(roles oid[]) RETURNS jsonb[]
RETURN ARRAY(SELECT pg_temp.need('ROLE ' || rolname) FROM pg_roles WHERE oid = ANY (roles));
CREATE FUNCTION pg_temp.role_name(role oid) RETURNS text RETURN CASE role WHEN 0 THEN 'PUBLIC' ELSE role::regrole::text END;
CREATE FUNCTION pg_temp.options(list text[]) RETURNS text
RETURN (SELECT string_agg(format('%s = %L', option_name, option_value), ', ') FROM pg_options_to_table(list));
CREATE FUNCTION pg_temp.firing(state "char") RETURNS text
RETURN CASE state WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' ELSE 'ENABLE' END;

-- The object whose statement creates each internal one: the view of a rule or of a row type, the foreign key of a trigger.
CREATE TEMP TABLE internals AS
WITH RECURSIVE step AS (
    SELECT pg_temp.key(classid, objid) AS part, pg_temp.key(refclassid, refobjid) AS key, refclassid, refobjid FROM pg_depend
    WHERE deptype = 'i' AND objid >= 16384 AND (classid, objid) <> (refclassid, refobjid)
), up (part, key, classid, objid) AS (
    TABLE step UNION SELECT up.part, step.key, refclassid, refobjid FROM up JOIN step ON step.part = up.key
)
SELECT * FROM up WHERE NOT EXISTS (SELECT FROM step WHERE step.part = up.key);
CREATE TEMP TABLE carriers AS
SELECT part AS key, min(whole) AS carrier FROM parts WHERE whole IN (SELECT whole FROM coming) GROUP BY part;
ANALYZE internals, carriers;

-- CASCADE takes only a column from another table, so the column gets a key of its own. "named": the definition names it.
CREATE TEMP TABLE dependencies AS
SELECT CASE subid WHEN 0 THEN pg_temp.key(top.classid, top.objid) ELSE -pg_temp.key(subid, top.objid) END AS needer,
    top.classid, top.objid, subid, coalesce(carrier, target.key, pg_temp.key(refclassid, refobjid)) AS needed,
    refclassid, refobjid, refobjsubid, source.key IS NULL OR d.classid = 'pg_rewrite'::regclass AS named
FROM pg_depend AS d
LEFT JOIN internals AS source ON source.part = pg_temp.key(d.classid, d.objid)
LEFT JOIN internals AS target ON target.part = pg_temp.key(refclassid, refobjid)
LEFT JOIN carriers ON carriers.key = pg_temp.key(refclassid, refobjid)
CROSS JOIN LATERAL (SELECT coalesce(source.classid, d.classid), coalesce(source.objid, d.objid)) AS top (classid, objid)
LEFT JOIN pg_class ON (pg_class.tableoid, oid) = (top.classid, top.objid) AND relkind IN ('r', 'p', 'f')
CROSS JOIN LATERAL (SELECT CASE WHEN relkind IS NULL THEN 0 ELSE objsubid END) AS own (subid)
WHERE d.objid >= 16384 AND deptype <> 'i' AND (relkind IS NULL OR objsubid > 0);
DELETE FROM dependencies WHERE needer = needed;
CREATE INDEX ON dependencies (needer);
CREATE INDEX ON dependencies (needed);
ANALYZE dependencies;

-- With the functions that they call: a migration often drops a trigger's function together with its table.
CREATE TEMP TABLE dependents AS
WITH RECURSIVE down (key) AS (
    SELECT whole FROM coming UNION SELECT needer FROM down JOIN dependencies ON needed = key
), called (key) AS (
    TABLE down
    UNION SELECT needed FROM called JOIN dependencies ON needer = key AND refclassid = 'pg_proc'::regclass
)
SELECT DISTINCT key, classid, objid, subid FROM called JOIN dependencies ON needer = key
WHERE NOT EXISTS (SELECT FROM pg_constraint WHERE (tableoid, oid) = (classid, objid) AND NOT conislocal)
    AND NOT EXISTS (SELECT FROM dependencies WHERE needer = key AND refclassid = 'pg_extension'::regclass)
    AND NOT coalesce(pg_temp.label(classid, objid) ~ '^[a-z ]+ pg_(temp|toast)\w*\.', false);
ANALYZE dependents;

-- "relation": the table or view that the object is a part of.
CREATE TEMP TABLE definitions (key bigint, kind text, relation oid, statements text[], needs jsonb[]);

INSERT INTO definitions
SELECT key, 'dependent views', NULL, concat(
    'CREATE ', upper(type), ' ', identity, ' USING ' || (SELECT quote_ident(amname) FROM pg_am WHERE oid = relam),
    ' WITH (' || pg_temp.options(reloptions || ARRAY(
        SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = view.reltoastrelid)) || ')',
    E' AS\n', rtrim(pg_get_viewdef(oid), ';'), CASE relkind WHEN 'm' THEN ' WITH NO DATA' END
) || ARRAY(
    SELECT format('ALTER TABLE %s ALTER %I SET %s', identity, attname, setting)
    FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid, unnest(ARRAY[
        'STATISTICS ' || nullif(attstattarget, -1), '(' || pg_temp.options(attoptions) || ')',
        'COMPRESSION ' || CASE attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
        'STORAGE ' || CASE nullif(attstorage, typstorage)
            WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' WHEN 'x' THEN 'EXTENDED' END
    ]) AS setting
    WHERE attrelid = objid AND attnum > 0 AND relkind = 'm' AND setting IS NOT NULL
)
FROM dependents JOIN pg_class AS view ON (view.tableoid, oid) = (classid, objid), pg_identify_object(classid, objid, 0)
WHERE relkind IN ('v', 'm');

INSERT INTO definitions
SELECT key, 'dependent functions', NULL, ARRAY[regexp_replace(pg_get_functiondef(objid), ' OR REPLACE', '')],
    CASE WHEN proleakproof OR NOT lanpltrusted THEN ARRAY[pg_temp.need('SUPERUSER')] END
FROM dependents JOIN pg_proc ON (pg_proc.tableoid, oid) = (classid, objid) JOIN pg_language ON pg_language.oid = prolang
WHERE prokind <> 'a';

INSERT INTO definitions
SELECT key, 'foreign keys', conrelid, ARRAY[format('ADD CONSTRAINT %I %s', conname, pg_get_constraintdef(oid))], ARRAY(
    SELECT pg_temp.need('REFERENCES ' || pg_temp.label(refclassid, refobjid, refobjsubid), needed) FROM dependencies
    WHERE needer = key AND refobjid = confrelid AND refobjsubid > 0
)
FROM dependents JOIN pg_constraint ON (pg_constraint.tableoid, oid) = (classid, objid) WHERE contype = 'f';

INSERT INTO definitions
SELECT key, 'constraints', conrelid,
    ARRAY[format('ALTER TABLE %s ADD CONSTRAINT %I %s', conrelid::regclass, conname, pg_get_constraintdef(oid))]
FROM dependents JOIN pg_constraint ON (pg_constraint.tableoid, oid) = (classid, objid) WHERE contype <> 'f' AND conrelid <> 0;

-- A partition gets its parent's trigger by itself, when it is attached, but may have had it in another state.
INSERT INTO definitions
SELECT key, 'triggers', tgrelid, ARRAY[
    CASE tgparentid WHEN 0 THEN pg_get_triggerdef(oid) END,
    CASE WHEN tgenabled <> 'O' OR tgparentid <> 0
        THEN format('ALTER TABLE ONLY %s %s TRIGGER %I', tgrelid::regclass, pg_temp.firing(tgenabled), tgname) END
], ARRAY(
    SELECT pg_temp.need('EXECUTE ' || pg_temp.label('pg_proc'::regclass, tgfoid), pg_temp.key('pg_proc'::regclass, tgfoid))
    WHERE tgfoid >= 16384
    UNION ALL SELECT pg_temp.need('ATTACHED', pg_temp.key(tableoid, inhrelid)) FROM pg_inherits
    WHERE tgparentid <> 0 AND inhrelid = tgrelid AND inhrelid IN (TABLE relations) AND inhparent NOT IN (TABLE relations)
)
FROM dependents JOIN pg_trigger ON (pg_trigger.tableoid, oid) = (classid, objid);

INSERT INTO definitions
SELECT key, 'rules', ev_class, ARRAY[pg_get_ruledef(oid), CASE WHEN ev_enabled <> 'O'
    THEN format('ALTER TABLE %s %s RULE %I', ev_class::regclass, pg_temp.firing(ev_enabled), rulename) END]
FROM dependents JOIN pg_rewrite ON (pg_rewrite.tableoid, oid) = (classid, objid);

-- Without the table's restrictive policies, a permissive one would show more rows than it did.
INSERT INTO definitions
SELECT key, 'policies', polrelid, ARRAY[concat(
    format('CREATE POLICY %I ON %s', polname, polrelid::regclass), CASE WHEN NOT polpermissive THEN ' AS RESTRICTIVE' END,
    ' FOR ' || CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' END,
    ' TO ', array_to_string(ARRAY(SELECT pg_temp.role_name(unnest(polroles))), ', '),
    ' USING (' || pg_get_expr(polqual, polrelid) || ')', ' WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')'
)], pg_temp.need_roles(polroles) || ARRAY(
    SELECT pg_temp.need('EXISTS ' || pg_temp.label(tableoid, oid), pg_temp.key(tableoid, oid)) FROM pg_policy
    WHERE polrelid = policy.polrelid AND policy.polpermissive AND NOT polpermissive
)
FROM dependents JOIN pg_policy AS policy ON (policy.tableoid, oid) = (classid, objid);

INSERT INTO definitions
SELECT key, 'defaults', adrelid,
    ARRAY[format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s', adrelid::regclass, attname, pg_get_expr(adbin, adrelid))]
FROM dependents JOIN pg_attrdef ON (pg_attrdef.tableoid, oid) = (classid, objid)
JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum);

INSERT INTO definitions
SELECT key, 'indexes', indrelid, ARRAY[
    pg_get_indexdef(oid), CASE WHEN indisclustered THEN format('ALTER TABLE %s CLUSTER ON %I', indrelid::regclass, relname) END
]
FROM dependents JOIN pg_class ON (pg_class.tableoid, oid) = (classid, objid) JOIN pg_index ON indexrelid = oid
WHERE relkind = 'i' AND NOT relispartition AND indisvalid;

INSERT INTO definitions
SELECT key, 'statistics', stxrelid, ARRAY[
    pg_get_statisticsobjdef(oid),
    'ALTER STATISTICS ' || pg_temp.identity(classid, objid) || ' SET STATISTICS ' || nullif(stxstattarget, -1)
]
FROM dependents JOIN pg_statistic_ext ON (pg_statistic_ext.tableoid, oid) = (classid, objid);

INSERT INTO definitions
SELECT key, 'publications', prrelid, ARRAY[concat(
    format('ALTER PUBLICATION %I ADD TABLE ONLY %s', pubname, prrelid::regclass),
    (SELECT ' (' || string_agg(quote_ident(attname), ', ') || ')' FROM pg_attribute WHERE attrelid = prrelid AND attnum = ANY (prattrs)),
    ' WHERE (' || pg_get_expr(prqual, prrelid) || ')'
)], ARRAY[pg_temp.need('OWN ' || pg_temp.label(pg_publication.tableoid, prpubid))]
FROM dependents JOIN pg_publication_rel ON (pg_publication_rel.tableoid, oid) = (classid, objid)
JOIN pg_publication ON pg_publication.oid = prpubid;

-- These forms cannot name the schema of their "=". Without it in the search path, citext would be compared as text.
UPDATE definitions SET needs = needs || ARRAY(
    SELECT pg_temp.need('PATH ' || home) FROM dependencies JOIN objects ON objects.key = pg_temp.key(refclassid, refobjid)
    WHERE needer = definitions.key AND objects.kind = 'OPERATOR' AND name = '='
) WHERE statements[1] ~ 'IS DISTINCT FROM|NULLIF\(|JOIN .* USING \(|CASE ';
-- TimescaleDB gives chunks what their hypertable gets, but does not notice the statements of the move back, which run inside
-- a REFRESH. A foreign key would then check no row.
DELETE FROM dependents WHERE key IN (SELECT key FROM definitions WHERE relation IN (TABLE chunks));
UPDATE definitions SET statements = NULL FROM managed WHERE oid = relation AND what = 'hypertable';
ANALYZE definitions;

INSERT INTO steps (key, causes, carrier, label, kind, name, owner, stage, statements, needs, tables, table_oid)
SELECT d.key, ARRAY(SELECT DISTINCT needed FROM dependencies WHERE needer = d.key), carrier, type || ' ' || identity,
    coalesce(definitions.kind, CASE type
        WHEN 'cast' THEN 'casts' WHEN 'aggregate' THEN 'dependent functions' WHEN 'table column' THEN 'columns of other tables'
        ELSE 'dependent objects' END),
    CASE definitions.kind WHEN 'publications' THEN replace(identity, ' in publication ', ' in ') ELSE identity END,
    -- A foreign key has no code, so it also returns to a restored table that has got another owner.
    CASE WHEN confrelid IS NULL OR relation NOT IN (TABLE relations) THEN coalesce(objects.owner, relowner) END,
    CASE WHEN confrelid IS NOT NULL THEN 'key'
        WHEN relkind IN ('r', 'p') AND relation NOT IN (TABLE relations) THEN 'other table' ELSE 'definition' END,
    array_remove(statements, NULL) || ARRAY(
        SELECT format('COMMENT ON %s %s IS %L', CASE
            WHEN objsubid > 0 THEN 'COLUMN' WHEN type = 'table constraint' THEN 'CONSTRAINT'
            WHEN type = 'statistics object' THEN 'STATISTICS' ELSE upper(type) END, identity, description)
        FROM pg_description, pg_identify_object(classoid, objoid, objsubid)
        WHERE (classoid, objoid) = (d.classid, d.objid) AND statements IS NOT NULL
    ),
    needs || ARRAY(
        SELECT pg_temp.need('USAGE ' || pg_temp.label(refclassid, refobjid, refobjsubid), needed) FROM dependencies
        WHERE needer = d.key AND named AND refobjid >= 16384 AND refclassid <> 'pg_namespace'::regclass
            AND NOT EXISTS (SELECT FROM pg_index WHERE indexrelid = refobjid)  -- a key takes any unique index
        UNION SELECT pg_temp.need('CREATE IN ' || home) WHERE home IS NOT NULL
        UNION SELECT pg_temp.need_to_own(relation) WHERE relation IS NOT NULL
    ),
    array_remove(ARRAY[relation, confrelid], NULL)::regclass[]::text[], relation::oid
FROM dependents AS d CROSS JOIN pg_identify_object(d.classid, d.objid, subid)
LEFT JOIN definitions USING (key) LEFT JOIN objects USING (key) LEFT JOIN pg_class ON pg_class.oid = relation
LEFT JOIN carriers ON carriers.key = pg_temp.key(d.classid, d.objid)
LEFT JOIN pg_constraint ON (pg_constraint.tableoid, pg_constraint.oid, contype) = (d.classid, d.objid, 'f')
ORDER BY d.objid;

-- A database in SQL_ASCII takes any bytes, but the manifest is in UTF-8.
CREATE FUNCTION pg_temp.is_unicode(string text) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN
    RETURN convert_to(string, 'UTF8') IS NOT NULL;
EXCEPTION WHEN character_not_in_repertoire OR untranslatable_character THEN
    RETURN false;
END $$;
UPDATE steps SET statements = '{}' WHERE NOT pg_temp.is_unicode(statements::text);
