-- The present names of tables that are no longer under their former ones. A restored copy is physical, so a table has
-- the same OID there. PostgreSQL 15 and later.
SELECT former.oid::bigint, format('%%I.%%I', nspname, relname)
FROM unnest(%(oids)s::oid[], %(schemas)s::text[], %(names)s::text[]) AS former (oid, schema, name)
JOIN pg_class AS live ON live.oid = former.oid AND relkind IN ('r', 'p') JOIN pg_namespace AS n ON n.oid = relnamespace
WHERE to_regclass(format('%%I.%%I', schema, name)) IS NULL
