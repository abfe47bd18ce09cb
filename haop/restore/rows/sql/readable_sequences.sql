-- The sequences of these tables whose position a role may read, and their increments. PostgreSQL 15 and newer.
SELECT seqrelid::bigint, seqrelid::regclass::text, seqincrement FROM pg_sequence
WHERE seqrelid IN (SELECT sequence FROM ({sequences}) AS used WHERE relation = ANY (%s::oid[]))
    AND NOT seqcycle  -- it goes back by itself
    AND has_sequence_privilege(%s::name, seqrelid, 'SELECT, USAGE')
ORDER BY 1
