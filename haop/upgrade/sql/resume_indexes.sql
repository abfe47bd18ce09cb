-- Which statements remove the constraints of `suspend_indexes.sql`, from all tables or only from those whose unique
-- indexes are all valid again?
SELECT format('ALTER TABLE %%s DROP CONSTRAINT %%I', conrelid::regclass, conname) FROM pg_constraint
WHERE starts_with(conname, %(prefix)s) AND conislocal AND (%(all)s OR NOT EXISTS (
    SELECT FROM pg_index WHERE indrelid = conrelid AND (indisunique OR indisexclusion) AND indisready AND NOT indisvalid))
