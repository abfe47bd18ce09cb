-- Which tables are hypertables of TimescaleDB? It refuses to rebuild their own indexes, which are empty: the rows are in
-- the chunks, whose indexes it rebuilds. ts_stat runs the query, because its table does not exist without the extension.
SELECT word::oid FROM ts_stat((
    SELECT $q$SELECT to_regclass(format('%I.%I', schema_name, table_name))::oid::text::tsvector
        FROM _timescaledb_catalog.hypertable$q$
    FROM pg_extension WHERE extname = 'timescaledb'))
