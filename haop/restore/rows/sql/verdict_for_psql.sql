-- The rows are back by now. psql ends with an error if something is missing or unknown, as haop would exit with 3.
\set SHOW_CONTEXT never
SET search_path = pg_catalog, pg_temp;
DO {quote}
DECLARE
    doubts text[] := ARRAY[{doubts}]::text[] || ARRAY(
        SELECT 'see: TABLE ' || oid::regclass FROM pg_class
        WHERE relnamespace = to_regnamespace('{schema}') AND relkind = 'r' AND CASE WHEN relname ~ '_conflicts$'
            THEN obj_description(oid, 'pg_class')::jsonb -> 'lost' <> '0' ELSE relname ~ '_(old_values|to_check)$' END
        ORDER BY oid LIMIT 10);
BEGIN
    IF cardinality(doubts) > 0 THEN
        RAISE '{incomplete}' USING DETAIL = array_to_string(doubts, E'\n');
    END IF;
END {quote};
