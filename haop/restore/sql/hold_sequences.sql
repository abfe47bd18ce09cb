-- Locks every sequence of this database until the transaction ends, so that none issues a further number. PostgreSQL 15 and
-- newer; needs a superuser. Giving a sequence to its own owner changes nothing. A transaction that has used one is ended:
-- the restore is about to discard its work.
SET LOCAL session_replication_role = replica;  -- no event triggers
SET LOCAL lock_timeout = '200ms';
DO $$
DECLARE
    each record;
BEGIN
    FOR each IN
        SELECT oid, relowner::regrole AS owner FROM pg_sequence JOIN pg_class ON oid = seqrelid
        WHERE relpersistence <> 't' AND NOT seqcycle ORDER BY oid
    LOOP
        FOR attempt IN 1..50 LOOP
            BEGIN
                EXECUTE format('ALTER SEQUENCE IF EXISTS %s OWNER TO %s', each.oid::regclass, each.owner);
                EXIT;
            EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
                IF attempt = 50 THEN
                    RAISE 'a prepared transaction or a session does not release the sequence %', each.oid::regclass;
                END IF;
                PERFORM pg_terminate_backend(pid) FROM pg_locks JOIN pg_database ON pg_database.oid = database
                WHERE datname = current_database() AND relation = each.oid AND granted AND pid <> pg_backend_pid();
            END;
        END LOOP;
    END LOOP;
END $$
