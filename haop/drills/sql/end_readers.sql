-- End the sessions with a lock on the tables of a drill, which would keep them from being dropped. They are nobody
-- else's; a session that has read them in an open transaction keeps the lock until that ends. PostgreSQL 15 and newer.
SELECT pg_terminate_backend(pid)
FROM pg_locks
WHERE pid <> pg_backend_pid()
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND relation IN (
        SELECT class.oid FROM pg_class AS class
        JOIN pg_namespace AS schema ON schema.oid = class.relnamespace
        WHERE schema.nspname = 'haop_drill'
    )
