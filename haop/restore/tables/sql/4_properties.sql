-- Writes the steps that give an object the properties which neither the load nor its definition has.
CREATE TEMP TABLE homes AS
SELECT pg_temp.key(tableoid, oid) AS key, tableoid AS classid, * FROM pg_namespace WHERE nspname IN (SELECT home FROM coming);

CREATE TEMP TABLE subjects AS
SELECT key, classid, objid, owner FROM objects
WHERE kind IS NOT NULL AND key IN (SELECT key FROM coming UNION SELECT key FROM dependents)
UNION ALL SELECT key, classid, homes.oid, CASE nspowner WHEN 'pg_database_owner'::regrole THEN datdba ELSE nspowner END
FROM homes JOIN pg_database ON datname = current_database();
ANALYZE subjects;

INSERT INTO steps (key, causes, owner, stage, kind, name, statements, needs)
SELECT CASE WHEN relispartition THEN pg_temp.key(pg_inherits.tableoid, oid) END, ARRAY[key], owner, 'parent', 'links to parents',
    format(CASE WHEN relispartition THEN '%s was a partition of %s %s' ELSE '%s inherited from %s' END, VARIADIC words),
    ARRAY[format(CASE WHEN relispartition
        THEN 'ALTER TABLE %2$s ATTACH PARTITION %1$s %3$s' ELSE 'ALTER TABLE %s INHERIT %s' END, VARIADIC words)],
    ARRAY[pg_temp.need_to_own(inhparent)]
FROM subjects JOIN pg_class ON (pg_class.tableoid, oid) = (classid, objid) JOIN pg_inherits ON inhrelid = oid,
LATERAL (SELECT ARRAY[oid::regclass::text, inhparent::regclass::text, pg_get_expr(relpartbound, 0)]) AS link (words)
WHERE relkind IN ('r', 'p') AND inhparent NOT IN (TABLE relations) ORDER BY inhseqno;

INSERT INTO steps (causes, owner, kind, name, statements)
SELECT ARRAY[key], owner, 'row-level security', oid::regclass, ARRAY[format('ALTER TABLE %s %s', oid::regclass, concat_ws(', ',
    CASE WHEN relrowsecurity THEN 'ENABLE ROW LEVEL SECURITY' END, CASE WHEN relforcerowsecurity THEN 'FORCE ROW LEVEL SECURITY' END
))]
FROM subjects JOIN pg_class ON (pg_class.tableoid, oid) = (classid, objid) WHERE relrowsecurity OR relforcerowsecurity;

INSERT INTO steps (causes, carrier, owner, stage, statements)
SELECT ARRAY[key], key, owner, 'refresh', ARRAY[format('REFRESH MATERIALIZED VIEW %s', oid::regclass)]
FROM subjects JOIN pg_class ON (pg_class.tableoid, oid) = (classid, objid) WHERE relkind = 'm' AND relispopulated;

INSERT INTO steps (causes, owner, kind, name, statements, needs)
SELECT ARRAY[key], owner, property, home || '.' || name, ARRAY[format('ALTER ROUTINE %s %s', oid::regprocedure, property)], needs
FROM coming JOIN pg_proc ON (pg_proc.tableoid, oid) = (classid, objid), LATERAL (
    VALUES ('SECURITY DEFINER', prosecdef, '{}'), ('LEAKPROOF', proleakproof, ARRAY[pg_temp.need('SUPERUSER')])
) AS properties (property, had, needs) WHERE had;

INSERT INTO steps (causes, owner, statements)
SELECT ARRAY[key], owner, ARRAY[format('ALTER SCHEMA %I OWNER TO pg_database_owner', nspname)]
FROM subjects JOIN homes USING (key) WHERE nspowner <> owner;

INSERT INTO steps (causes, owner, kind, name, statements)
SELECT ARRAY[key], owner, 'other objects', format('the comment on schema %I', nspname),
    ARRAY[format('COMMENT ON SCHEMA %I IS %L', nspname, comment)]
FROM subjects JOIN homes USING (key), obj_description(oid, 'pg_namespace') AS comment WHERE comment IS NOT NULL;

-- A new object has the default privileges of today. So all are revoked, and the former ones granted in their order.
WITH lists (key, target, name, owner, acl, attname) AS (
    SELECT key, CASE relkind WHEN 'S' THEN 'SEQUENCE ' ELSE 'TABLE ' END || oid::regclass, oid::regclass::text, relowner,
        coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)), NULL
    FROM subjects JOIN pg_class ON (pg_class.tableoid, oid) = (classid, objid) WHERE relkind NOT IN ('i', 'I')
    UNION ALL SELECT key, 'TABLE ' || objid::regclass, format('%s.%I', objid::regclass, attname), owner, attacl, quote_ident(attname)
    FROM subjects JOIN pg_attribute ON ('pg_class'::regclass, attrelid) = (classid, objid) WHERE attacl IS NOT NULL AND NOT attisdropped
    UNION ALL SELECT key, 'ROUTINE ' || oid::regprocedure, CASE WHEN proacl IS NOT NULL THEN oid::regprocedure::text END, proowner,
        coalesce(proacl, acldefault('f', proowner)), NULL
    FROM subjects JOIN pg_proc ON (pg_proc.tableoid, oid) = (classid, objid)
    UNION ALL SELECT key, 'TYPE ' || oid::regtype, CASE WHEN typacl IS NOT NULL THEN oid::regtype::text END, typowner,
        coalesce(typacl, acldefault('T', typowner)), NULL
    FROM subjects JOIN pg_type ON (pg_type.tableoid, oid) = (classid, objid) WHERE typtype <> 'm'
    UNION ALL SELECT key, format('SCHEMA %I', nspname), format('schema %I', nspname), nspowner,
        coalesce(nspacl, acldefault('n', nspowner)), NULL
    FROM homes
), changes (key, attname, place, stage, name, statement, grantor, needs) AS (
    SELECT key, NULL, 0, 'revoke', NULL, format('REVOKE ALL ON %s FROM ', target), NULL, '{}' FROM lists WHERE attname IS NULL
    UNION ALL
    SELECT key, attname, min(ordinality), 'grant', name || ' to ' || pg_temp.role_name(nullif(grantee, owner)), format(
        'GRANT %s ON %s TO %s%s', string_agg(concat(privilege_type, ' (' || attname || ')'), ', '), target,
        pg_temp.role_name(grantee), CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END
    ), pg_get_userbyid(nullif(grantor, owner)), pg_temp.need_roles(ARRAY[grantee, grantor])
    FROM lists, aclexplode(acl) WITH ORDINALITY GROUP BY key, target, name, owner, attname, grantor, grantee, is_grantable
)
INSERT INTO steps (causes, owner, stage, kind, name, statements, grantor, needs)
SELECT ARRAY[key], owner, stage, 'grants', name, ARRAY[statement], grantor, needs FROM changes JOIN subjects USING (key)
ORDER BY key, attname NULLS FIRST, place;

INSERT INTO steps (causes, owner, stage, kind, name, statements, needs)
SELECT ARRAY[key], defaclrole, 'grant', 'other objects', pg_describe_object(acl.tableoid, acl.oid, 0), ARRAY(
    SELECT format('ALTER DEFAULT PRIVILEGES IN SCHEMA %I GRANT %s ON %s TO %s%s', nspname, privilege_type,
        CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'ROUTINES' ELSE 'TYPES' END,
        pg_temp.role_name(grantee), CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
    FROM aclexplode(defaclacl)
), pg_temp.need_roles(ARRAY(SELECT grantee FROM aclexplode(defaclacl)))
FROM homes JOIN pg_default_acl AS acl ON defaclnamespace = homes.oid;
