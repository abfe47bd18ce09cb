-- Which tables get statistics? With true: only those that have none. ANALYZE of a partitioned table covers its partitions.
SELECT oid::regclass::text FROM pg_class
WHERE relpersistence <> 't' AND CASE
    WHEN %s THEN relkind IN ('r', 'm') AND NOT EXISTS (SELECT FROM pg_statistic WHERE starelid = pg_class.oid)
    ELSE relkind IN ('r', 'm', 'p') AND NOT relispartition END
ORDER BY oid
