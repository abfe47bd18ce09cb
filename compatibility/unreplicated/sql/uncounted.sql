-- Which tables of this database has nobody analysed since the promotion, and autovacuum has no reason to? Smallest
-- first. PostgreSQL 15 and newer; needs a superuser. The size is that of the first file: pg_relation_size waits for locks.
SELECT relid::regclass::text
FROM pg_stat_user_tables
JOIN pg_class ON pg_class.oid = relid
CROSS JOIN pg_stat_file(pg_relation_filepath(relid), true) AS file
WHERE relkind IN ('r', 'm') AND relpersistence = 'p'
    AND file.size > 65536  -- a few changes make autovacuum visit a smaller table
    AND coalesce(greatest(last_analyze, last_autoanalyze) < %s, true)
    AND n_mod_since_analyze <= current_setting('autovacuum_analyze_threshold')::int
        + current_setting('autovacuum_analyze_scale_factor')::real * greatest(reltuples, 0)
    AND current_setting('autovacuum')::boolean AND current_setting('track_counts')::boolean
    AND NOT EXISTS (
        SELECT FROM pg_options_to_table(reloptions)
        WHERE CASE WHEN option_name = 'autovacuum_enabled' THEN NOT option_value::boolean END)
ORDER BY file.size
