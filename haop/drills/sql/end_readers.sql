-- Terminate the sessions that hold a lock on the drill's tables and would block the DROP. Only haop needs these tables,
-- but any open transaction that has read them keeps its lock. PostgreSQL 15 and newer.
SELECT pg_terminate_backend(pid)
FROM pg_locks
WHERE pid <> pg_backend_pid()
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND relation IN (
        SELECT class.oid FROM pg_class AS class
        JOIN pg_namespace AS schema ON schema.oid = class.relnamespace
        WHERE schema.nspname = 'haop_drill'
    )
