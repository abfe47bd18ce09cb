-- How many steps the sequences of these tables have made, as a JSON object by the OIDs of table and sequence; null for one
-- that has issued nothing since it was set. PostgreSQL 15 and newer.
SELECT coalesce(json_object_agg(relation, steps), '{{}}')::text FROM (
    SELECT relation, json_object_agg(sequence, div(pg_sequence_last_value(sequence), seqincrement)) AS steps
    FROM ({sequences}) AS used JOIN pg_sequence ON seqrelid = sequence
    WHERE relation = ANY (ARRAY[{tables}]::oid[])
    GROUP BY relation
) AS by_table
