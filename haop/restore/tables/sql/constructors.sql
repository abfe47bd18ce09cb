-- The constructors of the range types in these schemas that do not belong to their type's owner, and statements to fix that.
-- PostgreSQL 15 and newer.
SELECT pg_proc.oid, format('ALTER FUNCTION %%s OWNER TO %%s', pg_proc.oid::regprocedure, typowner::regrole) AS statement
FROM pg_proc JOIN pg_depend ON (classid, objid, deptype) = (pg_proc.tableoid, pg_proc.oid, 'i')
JOIN pg_type ON (refclassid, refobjid) = (pg_type.tableoid, pg_type.oid) AND typtype IN ('r', 'm')
JOIN pg_namespace ON pg_namespace.oid = pronamespace
WHERE nspname = ANY (%(schemas)s) AND proowner <> typowner
