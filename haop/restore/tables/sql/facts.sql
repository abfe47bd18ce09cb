-- Which of these facts hold for a role in the live database. PostgreSQL 15 and newer; it locks no table.
--
--   EXISTS, USAGE, OWN, EXECUTE or REFERENCES, and an object's type and identity
--   USAGE IN or CREATE IN, and a schema
--   ROLE, and a role that exists
--   OID, and the OID of a relation that exists
--   SUPERUSER
--
-- A superuser may use no object that leads to a lesser role's. Even planning a query on a table runs its index expressions.
WITH RECURSIVE actor AS (
    SELECT oid AS role, rolsuper FROM pg_roles WHERE rolname = %(role)s
), distrusted (classid, objid) AS (
    SELECT classid, objid FROM actor, pg_shdepend JOIN pg_roles AS owner ON owner.oid = refobjid
    JOIN pg_database ON pg_database.oid = dbid AND datname = current_database()
    WHERE deptype = 'o' AND actor.rolsuper AND NOT owner.rolsuper
        AND classid = ANY ('{pg_class, pg_proc, pg_type, pg_operator}'::regclass[])
    UNION
    SELECT next.* FROM distrusted AS d, LATERAL (
        SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (d.classid, d.objid)
        UNION ALL SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (d.classid, d.objid) AND (
            deptype = 'i' OR deptype = 'a' AND classid = ANY ('{pg_class, pg_statistic_ext}'::regclass[])
            OR deptype = 'a' AND EXISTS (SELECT FROM pg_constraint WHERE (tableoid, oid) = (classid, objid) AND contype <> 'f'))
    ) AS next
), objects (classid, objid, subid) AS (
    SELECT classid, objid, 0 FROM pg_depend WHERE objid >= 16384
    UNION SELECT tableoid, oid, 0 FROM pg_publication
    UNION SELECT 'pg_class'::regclass, attrelid, attnum FROM pg_attribute WHERE attrelid >= 16384 AND attnum <> 0 AND NOT attisdropped
), labelled AS MATERIALIZED (
    SELECT objects.*, type || ' ' || identity AS label,
        distrusted.objid IS NULL AND coalesce(has_schema_privilege(role, to_regnamespace(schema), 'USAGE'), true) AS usable
    FROM actor, objects LEFT JOIN distrusted USING (classid, objid), pg_identify_object(objects.classid, objects.objid, subid)
), facts (fact, holds) AS (
    SELECT 'EXISTS ' || label, true FROM labelled
    UNION ALL SELECT 'USAGE ' || label, usable FROM labelled
    UNION ALL SELECT 'OWN ' || label, usable AND relowner = role
    FROM actor, labelled JOIN pg_class ON (pg_class.tableoid, oid, 0) = (classid, objid, subid)
    UNION ALL SELECT 'OWN ' || label, pubowner = role
    FROM actor, labelled JOIN pg_publication ON (pg_publication.tableoid, oid) = (classid, objid)
    UNION ALL SELECT 'EXECUTE ' || label, has_function_privilege(role, objid, 'EXECUTE')
    FROM actor, labelled WHERE classid = 'pg_proc'::regclass
    UNION ALL SELECT 'REFERENCES ' || label, has_column_privilege(role, objid, subid::smallint, 'REFERENCES')
    FROM actor, labelled WHERE subid > 0
    UNION ALL SELECT privilege || ' IN ' || nspname, has_schema_privilege(role, oid, privilege)
    FROM actor, pg_namespace, unnest(ARRAY['USAGE', 'CREATE']) AS privilege
    UNION ALL SELECT 'ROLE ' || rolname, true FROM pg_roles
    UNION ALL SELECT 'OID ' || oid, true FROM pg_class
    UNION ALL SELECT 'SUPERUSER', rolsuper FROM actor
)
SELECT fact FROM facts WHERE holds AND fact IN (SELECT unnest(%(facts)s::text[]))
