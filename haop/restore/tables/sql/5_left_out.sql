-- Records the objects that the load omits, under their former names, and removes them from the catalogs that pg_dump reads.
-- The move back finds its steps in this list by kind and name.

-- Any role can make its table depend on another role's table, and must not get those rows that way.
-- SELECT on a parent gives its children's rows, but not their further columns.
CREATE TEMP TABLE withheld AS
SELECT each.oid FROM pg_class AS each JOIN pg_class AS root ON root.oid = coalesce(pg_partition_root(each.oid), each.oid)
WHERE each.oid IN (TABLE relations) AND each.relkind = 'r' AND NOT EXISTS (
    SELECT FROM families JOIN wanted USING (key) JOIN objects USING (key) WHERE member = each.oid AND (
        pg_has_role(owner, each.relowner, 'USAGE') OR NOT EXISTS (
            SELECT attname FROM pg_attribute WHERE attrelid = member AND NOT attisdropped
            EXCEPT SELECT attname FROM pg_attribute WHERE attrelid = head))
) AND EXISTS (
    SELECT FROM wanted JOIN objects USING (key) WHERE NOT pg_has_role(owner, root.relowner, 'USAGE')
        AND (root.relrowsecurity OR NOT has_table_privilege(owner, root.oid, 'SELECT'))
);

CREATE TEMP TABLE gaps AS
SELECT key, member, head, member::regclass || reason AS description FROM families JOIN pg_class ON oid = member, LATERAL (SELECT CASE
    WHEN relkind = 'f' THEN ' (a foreign table: backups do not have its rows)'
    WHEN relkind = 'r' AND relpersistence = 'u' THEN ' (unlogged: backups do not have its rows)'
    WHEN oid IN (TABLE withheld) THEN ' (of another role: name it in the command, too)'
END) AS gap (reason) WHERE reason IS NOT NULL;

-- The tables in which an extension keeps the user's data, such as the jobs of pg_cron.
CREATE TEMP TABLE extension_data AS
SELECT objid::regclass::text AS name FROM pg_extension JOIN objects ON kind = 'TABLE' AND objid = ANY (extconfig)
JOIN asked ON schema = home AND asked.name IS NULL WHERE objid NOT IN (TABLE relations);

CREATE TEMP TABLE left_out (kind, name) AS
SELECT 'rows of other roles'' tables (name them in the command)', oid::regclass::text FROM withheld
UNION SELECT 'tables of extensions (name them in the command)', name FROM extension_data
UNION SELECT 'foreign keys', pg_temp.identity(tableoid, oid) FROM pg_constraint
WHERE contype = 'f' AND conparentid = 0 AND (conrelid IN (TABLE relations) OR confrelid IN (TABLE relations))
    AND conrelid NOT IN (TABLE chunks)
UNION SELECT 'triggers', pg_temp.identity(tableoid, oid) FROM pg_trigger
WHERE tgrelid IN (TABLE relations) AND NOT tgisinternal AND tgparentid = 0 AND tgfoid::regproc::text !~ '^_timescaledb_'
UNION SELECT 'policies', pg_temp.identity(tableoid, oid) FROM pg_policy WHERE polrelid IN (TABLE relations)
UNION SELECT 'row-level security', oid::regclass::text FROM pg_class WHERE oid IN (TABLE relations) AND relrowsecurity
UNION SELECT 'rules', pg_temp.identity(tableoid, oid) FROM pg_rewrite WHERE ev_class IN (TABLE relations) AND rulename <> '_RETURN'
UNION SELECT 'grants', format('%s to %s', name, pg_temp.role_name(grantee)) FROM (
    SELECT oid::regclass::text, relowner, relacl FROM pg_class WHERE oid IN (TABLE relations)
    UNION ALL SELECT format('%s.%I', attrelid::regclass, attname), relowner, attacl FROM pg_attribute JOIN pg_class ON oid = attrelid
    WHERE attrelid IN (TABLE relations) AND NOT attisdropped
    UNION ALL SELECT oid::regprocedure::text, proowner, proacl FROM pg_proc JOIN coming ON key = pg_temp.key(pg_proc.tableoid, oid)
    UNION ALL SELECT oid::regtype::text, typowner, typacl FROM pg_type JOIN coming ON key = pg_temp.key(pg_type.tableoid, oid)
    UNION ALL SELECT format('schema %I', nspname), nspowner, nspacl FROM pg_namespace JOIN asked ON schema = nspname AND name IS NULL
) AS granted (name, owner, acl), aclexplode(acl) WHERE grantee IS DISTINCT FROM owner
UNION SELECT 'large objects', format('those of %s.%I', attrelid::regclass, attname) FROM pg_attribute
JOIN pg_class ON pg_class.oid = attrelid AND relkind IN ('r', 'p') AND NOT relispartition JOIN pg_type ON pg_type.oid = atttypid
WHERE attrelid IN (TABLE relations) AND attnum > 0 AND EXISTS (SELECT FROM pg_largeobject_metadata)
    AND 'oid'::regtype IN (atttypid, typbasetype, typelem, (SELECT typbasetype FROM pg_type AS each WHERE oid = pg_type.typelem))
UNION SELECT 'large objects', count(*) || ' in the database' FROM pg_largeobject_metadata
WHERE EXISTS (SELECT FROM asked WHERE name IS NULL) HAVING count(*) > 0
UNION SELECT CASE kind WHEN 'ROUTINE' THEN 'dependent functions' ELSE 'dependent views' END, pg_temp.identity(classid, objid)
FROM edges JOIN objects ON key = needer
WHERE kind IN ('VIEW', 'MATERIALIZED VIEW', 'ROUTINE') AND needer NOT IN (SELECT key FROM coming) AND home <> '_timescaledb_internal'
    AND needed IN (SELECT key FROM coming WHERE kind IN ('TABLE', 'VIEW', 'MATERIALIZED VIEW'))
UNION SELECT CASE WHEN relispartition THEN 'foreign partitions' ELSE 'inheritance children' END, inhrelid::regclass::text
FROM pg_inherits JOIN pg_class ON oid = inhrelid AND relkind NOT IN ('i', 'I')
WHERE inhparent IN (TABLE relations) AND inhrelid NOT IN (TABLE relations) AND inhrelid NOT IN (TABLE chunks)
UNION SELECT kind, name FROM steps WHERE kind IN ('links to parents', 'publications') AND causes && ARRAY(SELECT key FROM coming)
UNION SELECT 'rows of unlogged tables', oid::regclass::text FROM pg_class
WHERE oid IN (TABLE relations) AND relkind = 'r' AND relpersistence = 'u'
UNION SELECT 'rows of materialized views (computed again)', oid::regclass::text FROM pg_class
WHERE oid IN (TABLE relations) AND relkind = 'm' AND relispopulated
UNION SELECT 'tablespaces', format('%s in %I', pg_class.oid::regclass, spcname) FROM pg_class
JOIN pg_tablespace ON pg_tablespace.oid = reltablespace JOIN subjects ON key = pg_temp.key(pg_class.tableoid, pg_class.oid)
UNION SELECT 'subscriptions', srrelid::regclass::text FROM pg_subscription_rel WHERE srrelid IN (TABLE relations)
UNION SELECT 'security labels', pg_temp.identity(classoid, objoid) FROM pg_seclabel JOIN subjects ON key = pg_temp.key(classoid, objoid)
UNION SELECT 'casts', pg_temp.identity(pg_cast.tableoid, oid) FROM pg_cast
JOIN coming ON classid = 'pg_type'::regclass AND objid IN (castsource, casttarget)
WHERE NOT EXISTS (SELECT FROM parts WHERE part = pg_temp.key(pg_cast.tableoid, oid))
UNION SELECT 'other objects', format('the comment on schema %I', nspname)
FROM asked JOIN pg_namespace ON nspname = schema AND name IS NULL
WHERE obj_description(oid, 'pg_namespace') <> 'standard public schema'
UNION SELECT 'other objects', pg_describe_object(classid, objid, 0)
FROM asked JOIN pg_namespace ON nspname = schema AND name IS NULL
JOIN pg_depend ON (refclassid, refobjid) = (pg_namespace.tableoid, oid)
LEFT JOIN parts ON part = pg_temp.key(classid, objid)
WHERE coalesce(whole = part, true) AND pg_temp.key(classid, objid) NOT IN (SELECT key FROM reached);

DELETE FROM pg_constraint WHERE conrelid IN (TABLE relations) AND contype IN ('f', 't');
DELETE FROM pg_trigger WHERE tgrelid IN (TABLE relations);
DELETE FROM pg_policy WHERE polrelid IN (TABLE relations);
DELETE FROM pg_rewrite WHERE ev_class IN (TABLE relations) AND rulename <> '_RETURN';
UPDATE pg_class SET relrowsecurity = false, relforcerowsecurity = false WHERE oid IN (TABLE relations);
UPDATE pg_proc SET proleakproof = false FROM coming WHERE key = pg_temp.key(pg_proc.tableoid, oid);  -- needs a superuser

-- Detach a table whose parent is not restored: else it would be attached to the live parent.
CREATE TEMP TABLE detached AS
WITH cut AS (DELETE FROM pg_inherits WHERE inhrelid IN (TABLE relations) AND inhparent NOT IN (TABLE relations) RETURNING inhrelid)
TABLE cut;
UPDATE pg_class SET relispartition = false, relpartbound = NULL WHERE oid IN (TABLE detached);
UPDATE pg_attribute SET attislocal = true, attinhcount = 0 WHERE attrelid IN (TABLE detached);
UPDATE pg_constraint SET conislocal = true, coninhcount = 0, conparentid = 0 WHERE conrelid IN (TABLE detached);
-- A sequence whose column is not restored loses its OWNED BY.
DELETE FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = classid AND deptype = 'a'
    AND objid IN (TABLE relations) AND refobjid NOT IN (TABLE relations);
