-- Advances each sequence of a restored database past the numbers that the lost data may have issued. A short sequence keeps
-- half of its remaining numbers. Writes a line for each to the file haop.result. PostgreSQL 15 and newer.
{position}
CREATE TEMP TABLE result AS
WITH found AS MATERIALIZED (
    SELECT seqrelid, seqincrement, pg_temp.position(seqrelid, seqincrement) AS last,
        CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END AS bound
    FROM pg_sequence JOIN pg_class ON oid = seqrelid WHERE relpersistence <> 't' AND NOT seqcycle
), skips AS MATERIALIZED (
    -- Whole steps from the next number: an application may tell its servers apart by the remainder of an id.
    SELECT seqrelid, least({steps}, div(div(bound - last, seqincrement), 2)) AS steps, seqincrement FROM found
)
SELECT 'raised ' || setval(seqrelid, (nextval(seqrelid) + (steps - 1) * seqincrement)::bigint) FROM skips WHERE steps > 0;
DO $$ BEGIN EXECUTE format('COPY pg_temp.result TO %L', current_setting('haop.result')); END $$;
