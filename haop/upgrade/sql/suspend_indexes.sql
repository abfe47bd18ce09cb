-- Which statements take these indexes out of service, and which undo that? No query uses an invalid index. It still checks
-- new rows, and one in the wrong order would accept duplicates; so a constraint rejects the new rows of its table.
-- The database's setting lets a restored or promoted copy find the indexes, although it has no record of the upgrade.
WITH chosen AS (
    SELECT pg_index.*, relkind FROM pg_index JOIN pg_class ON pg_class.oid = indrelid
    WHERE indexrelid = ANY (ARRAY(SELECT to_regclass(name) FROM unnest(%(indexes)s::text[]) AS name))
)
SELECT format('ALTER DATABASE %%I SET haop.suspended_indexes = %%L', current_database(), array_agg(indexrelid)),
    format('ALTER DATABASE %%I RESET haop.suspended_indexes', current_database())
FROM chosen
UNION ALL
SELECT format('ALTER TABLE %%s ADD CONSTRAINT %%I CHECK (false) NOT VALID', indrelid::regclass, %(prefix)s::text || indrelid),
    format('ALTER TABLE %%s DROP CONSTRAINT IF EXISTS %%I', indrelid::regclass, %(prefix)s::text || indrelid)
FROM chosen WHERE (indisunique OR indisexclusion) AND relkind = 'r'
    AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = indrelid AND starts_with(conname, %(prefix)s) AND conislocal)
    -- TimescaleDB allows no constraint on a chunk alone.
    AND NOT starts_with(indrelid::regclass::text, '_timescaledb_internal.')
GROUP BY indrelid
UNION ALL
SELECT format('UPDATE pg_index SET indisvalid = false WHERE indexrelid = %%s', indexrelid),
    format('UPDATE pg_index SET indisvalid = true WHERE indexrelid = %%s', indexrelid)
FROM chosen WHERE indisvalid
