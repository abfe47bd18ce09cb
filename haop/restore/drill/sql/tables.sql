-- The tables of one database. `drill` in templates/backup/audit.sh lists those of the copy.
SELECT c.oid, format('%I.%I', n.nspname, c.relname), c.relpersistence = 'u'
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'm') AND c.relpersistence <> 't' AND c.oid >= 16384
