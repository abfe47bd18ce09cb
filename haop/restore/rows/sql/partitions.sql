-- A table and its partitions. pg_partition_tree would lock them all. PostgreSQL 15 and newer.
WITH RECURSIVE tree (relid) AS (
    SELECT {table}::oid
    UNION SELECT inhrelid FROM tree JOIN pg_inherits ON inhparent = relid JOIN pg_class AS part ON part.oid = inhrelid AND relispartition
) TABLE tree
