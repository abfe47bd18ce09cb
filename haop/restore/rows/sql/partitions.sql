-- A table and its partitions. pg_partition_tree would lock them all, and a join may read all of pg_class for each table.
-- PostgreSQL 15 and newer.
WITH RECURSIVE tree (relid) AS (
    SELECT {table}::oid
    UNION SELECT unnest(ARRAY(SELECT inhrelid FROM pg_inherits WHERE inhparent = relid)) FROM tree
    WHERE (SELECT relkind = 'p' FROM pg_class AS part WHERE part.oid = relid)
) TABLE tree
