-- Which statements remove the constraints of `suspend_indexes.sql`, from all tables or only from those whose unique
-- indexes are all valid again? With all tables, the database's setting goes last.
SELECT format('ALTER TABLE %%s DROP CONSTRAINT %%I', conrelid::regclass, conname) FROM pg_constraint
WHERE starts_with(conname, %(prefix)s) AND conislocal AND (%(all)s OR NOT EXISTS (
    SELECT FROM pg_index WHERE indrelid = conrelid AND (indisunique OR indisexclusion) AND indisready AND NOT indisvalid))
UNION ALL
SELECT format('ALTER DATABASE %%I RESET haop.suspended_indexes', current_database()) WHERE %(all)s
