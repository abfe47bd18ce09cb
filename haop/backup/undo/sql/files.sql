-- The files of these tables and those of their sequences, as a JSON object by OID. TRUNCATE ... RESTART IDENTITY replaces
-- both. PostgreSQL 15 and newer.
SELECT coalesce(json_object_agg(oid, json_build_array(
    ARRAY(SELECT pg_relation_filenode(relid) FROM (SELECT oid UNION SELECT relid FROM pg_partition_tree(oid)) AS tree (relid)
        ORDER BY relid),
    ARRAY(SELECT pg_relation_filenode(objid) FROM pg_depend JOIN pg_sequence ON seqrelid = objid
        WHERE (classid, refclassid, refobjid) = (pg_class.tableoid, pg_class.tableoid, pg_class.oid) ORDER BY objid)
) ORDER BY oid), '{{}}')::text FROM pg_class WHERE oid = ANY (ARRAY[{tables}]::oid[])
