# --- pg_amcheck checks pages and rows, but neither decompresses nor decodes a value.

# The input for psql that reads every value of a database, and prints each table's name first. It changes the catalogue, so it
# is only for a copy that is deleted afterwards.
read_values_sql() {
    cat <<'SQL'
SET client_encoding = SQL_ASCII;  -- a name need not be valid text
SET jit = off;
-- The planner would run the users' functions in constraints, indexes and statistics.
SET constraint_exclusion = off;
UPDATE pg_class SET relhasindex = false WHERE relhasindex AND relkind IN ('r', 'm') AND oid >= 16384;
DELETE FROM pg_statistic_ext;
-- Only built-in types are decoded, and not bytea, whose text may exceed 1 GB. Comparing a value decompresses it.
SELECT format('SELECT %L', regexp_replace(format('table %s of %I', oid::regclass, current_database()), '[^ -~]', '?', 'g')),
    format('SELECT count(*)%s FROM ONLY %s', (
        SELECT string_agg(format(CASE WHEN atttypid < 16384 AND atttypid <> 'bytea'::regtype
            THEN ', count(concat(%I))' ELSE ', count(record_image_eq(ROW(%1$I), ROW(%1$I)))' END, attname), '')
        FROM pg_attribute WHERE attrelid = oid AND attlen = -1 AND NOT attisdropped AND attgenerated <> 'v'
    ), oid::regclass)
    FROM pg_class WHERE relkind IN ('r', 'm') AND relispopulated AND relpersistence = 'p' \gexec
SQL
}
