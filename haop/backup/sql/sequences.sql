-- Each sequence that can be kept: its OID, a checksum of its name, and the last number that it has issued, if any.
-- PostgreSQL 15 and newer; needs a superuser.
SELECT oid, left(encode(sha256(textsend(oid::regclass::text)), 'hex'), 12) AS name, pg_sequence_last_value(oid) AS last
FROM pg_sequence JOIN pg_class ON oid = seqrelid WHERE relpersistence <> 't' AND NOT seqcycle
