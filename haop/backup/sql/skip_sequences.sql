-- Advances each ascending sequence that does not cycle by {distance}, or by half of its remaining numbers. A column that it
-- fills may end before the sequence does. PostgreSQL 15 and newer; needs a superuser.
WITH ends AS (
    SELECT sequence, min(CASE 'int2'::regtype WHEN atttypid THEN 32767 WHEN typbasetype THEN 32767 ELSE 2147483647 END) AS most
    FROM ({sequences}) AS used JOIN pg_attribute ON (attrelid, attnum) = (relation, number) JOIN pg_type ON oid = atttypid
    WHERE ARRAY[atttypid, typbasetype] && ARRAY['int2'::regtype, 'int4'::regtype]::oid[] GROUP BY sequence
), positions AS MATERIALIZED (
    SELECT oid, least(seqmax, most) AS most, coalesce(pg_sequence_last_value(oid), nextval(oid)) AS at
    FROM pg_sequence JOIN pg_class ON oid = seqrelid LEFT JOIN ends ON sequence = oid
    WHERE relpersistence <> 't' AND seqincrement > 0 AND NOT seqcycle
)
SELECT setval(oid, at + least({distance}, div(most::numeric - at, 2))::bigint) FROM positions WHERE at < most
