-- Rebuilds the indexes of a recovered database that do not fit this server; templates/backup/indexes.sh runs it, and
-- describes the output. Variables: other_architecture; and rebuilds, without which it only prints whether there is work.
SET default_transaction_read_only = off;
SET client_min_messages = error;
SET jit = off;
SET session_replication_role = replica;  -- so that the user's event triggers do not fire
SET lock_timeout = '1s';  -- only a prepared transaction can hold a lock here

SELECT coalesce(json_agg(used), '[]') AS changed FROM (
{used_collations}
) AS used (id, provider, locale, recorded, actual, indexes, partitioned) WHERE recorded IS DISTINCT FROM actual \gset

-- C's char is signed on x86 and unsigned on ARM. pg_trgm sorts by it, unless the control file says how, as from
-- PostgreSQL 18 on; and so does the hash of the type "char".
SELECT coalesce(json_agg(format('%s.%I', relnamespace::regnamespace, relname)), '[]') AS of_architecture
FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
WHERE :'other_architecture' <> '' AND indexrelid >= 16384 AND relkind = 'i' AND relpersistence <> 't' AND indisready
    AND indrelid NOT IN (
{hypertables}
    )
    AND EXISTS (
        SELECT FROM pg_opclass WHERE oid = ANY (indclass) AND (
            opcname IN ('gin_trgm_ops', 'gist_trgm_ops') AND current_setting('server_version_num')::int < 180000
            OR opcmethod = 405 AND opcintype = '"char"'::regtype)) \gset

SELECT (:'changed', :'of_architecture') <> ('[]', '[]') AS has_work \gset
\if :rebuilds
CREATE TEMP TABLE lines (place serial, kind text, words text[]);
CREATE TEMP TABLE changed AS SELECT * FROM json_to_recordset(:'changed')
    AS used (id oid, locale text, recorded text, actual text, indexes text[], partitioned text[]);
CREATE TEMP TABLE unfit AS
SELECT name, max(reason) AS reason FROM (
    SELECT unnest(indexes), 'collation' FROM changed
    UNION ALL SELECT json_array_elements_text(:'of_architecture'), 'architecture'
) AS found (name, reason) GROUP BY name;

-- A collation with a recorded version cannot be used at all on a library without versions, such as musl.
UPDATE pg_collation SET collversion = NULL FROM pg_temp.changed WHERE id <> 100 AND oid = id AND actual IS NULL;

DO $$
DECLARE
    each record;
    statement text;
    detail text;
BEGIN
    FOR each IN SELECT * FROM pg_temp.unfit ORDER BY name LOOP
        statement := 'REINDEX INDEX ' || each.name;
        BEGIN
            -- Before PostgreSQL 17 a function of an index may rely on this path. REINDEX runs it as the table's owner.
            SET LOCAL search_path = public;
            EXECUTE statement;
            RESET search_path;
            INSERT INTO pg_temp.lines (kind, words) VALUES ('rebuilt', ARRAY[each.reason, each.name]);
        EXCEPTION WHEN OTHERS THEN
            GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
            INSERT INTO pg_temp.lines (kind, words)
            VALUES ('broken', ARRAY[each.reason, each.name, SQLSTATE, left(coalesce(nullif(detail, ''), SQLERRM), 300)]);
        END;
        COMMIT;  -- the locks of thousands of indexes would not fit into the lock table
    END LOOP;
END $$;

INSERT INTO pg_temp.lines (kind, words)
SELECT 'collation', ARRAY[format('%s %s, now %s', locale, coalesce(recorded, 'none'), coalesce(actual, 'none'))] FROM pg_temp.changed
UNION ALL SELECT DISTINCT 'partitioned', ARRAY[unnest(partitioned)] FROM pg_temp.changed;

-- With a broken index the former versions stay, by which haop status knows of it.
UPDATE pg_temp.changed SET actual = recorded WHERE indexes && ARRAY(SELECT words[2] FROM pg_temp.lines WHERE kind = 'broken');
-- REFRESH COLLATION VERSION does the same, but refuses a change from or to a library without versions, such as musl.
UPDATE pg_database SET datcollversion = actual FROM pg_temp.changed WHERE id = 100 AND datname = current_database();
UPDATE pg_collation SET collversion = actual FROM pg_temp.changed WHERE id <> 100 AND oid = id;

SELECT kind, (
    SELECT string_agg('x' || encode(textsend(word), 'hex'), ' ' ORDER BY number)
    FROM unnest(current_database()::text || words) WITH ORDINALITY AS listed (word, number)
) FROM pg_temp.lines ORDER BY place;
\elif :has_work
\echo unfit
\endif
