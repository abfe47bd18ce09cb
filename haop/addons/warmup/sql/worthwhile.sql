-- Are both the cache and the data at least of that many bytes, and are both extensions there? The cheap test is first.
SELECT CASE
    WHEN pg_size_bytes(current_setting('shared_buffers')) < least_bytes THEN false
    WHEN (SELECT sum(pg_database_size(oid)) FROM pg_database WHERE NOT datistemplate) < least_bytes THEN false
    ELSE (SELECT count(*) = 2 FROM pg_available_extensions WHERE name IN ('pg_buffercache', 'pg_prewarm'))
END
FROM (SELECT %s::bigint) AS given (least_bytes)
