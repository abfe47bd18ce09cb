-- The files of these tables and those of their sequences, as a JSON object by OID. TRUNCATE ... RESTART IDENTITY replaces
-- both. PostgreSQL 15 and newer.
SELECT coalesce(json_object_agg(oid, json_build_array(
    ARRAY(SELECT pg_relation_filenode(relid) FROM (
{partitions}) AS tree ORDER BY relid),
    coalesce(sequence_files, '{{}}')
) ORDER BY oid), '{{}}')::text
FROM pg_class LEFT JOIN (
    SELECT relation, array_agg(pg_relation_filenode(sequence) ORDER BY sequence) AS sequence_files
    FROM ({sequences}) AS used GROUP BY relation
) AS by_table ON relation = oid
WHERE oid = ANY (ARRAY[{tables}]::oid[])
