-- Load and health statistics of this server. One row; it runs at every scrape. PostgreSQL 15 and newer.
SELECT
    (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend')::int AS connections,
    current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
        - coalesce(current_setting('reserved_connections', true)::int, 0) AS connections_limit,
    (SELECT max(age(datfrozenxid)) FROM pg_database)::int AS transaction_id_age,
    (SELECT max(mxid_age(datminmxid)) FROM pg_database)::int AS multixact_id_age,
    (SELECT coalesce(max(extract(epoch FROM clock_timestamp() - xact_start)), 0)
        FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid())::float8
        AS oldest_transaction_seconds,
    (SELECT coalesce(sum(deadlocks), 0) FROM pg_stat_database)::int AS deadlocks,
    (SELECT coalesce(sum(xact_commit), 0) FROM pg_stat_database)::bigint AS commits
