-- Each sequence that can be kept: its OID, a checksum of its name, and the last number that it may have issued.
-- PostgreSQL 15 and newer; needs a superuser, and sequence_position.sql.
SELECT oid, left(encode(sha256(textsend(oid::regclass::text)), 'hex'), 12) AS name, pg_temp.position(oid, seqincrement) AS last
FROM pg_sequence JOIN pg_class ON oid = seqrelid WHERE relpersistence <> 't' AND NOT seqcycle
