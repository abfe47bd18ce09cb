-- Settings for a session that briefly locks a table against writers. PostgreSQL 15 and newer; needs a superuser.
-- Writers queue behind a waiting lock request, so the wait is short. If the client stops responding, the server
-- releases the lock.
SET lock_timeout = '300ms';
SET idle_in_transaction_session_timeout = '1s';
-- Autovacuum gives way to a session that waits this long (proc.c, "ProcSleep"); the default is longer than
-- lock_timeout.
SET deadlock_timeout = '50ms';
SET log_lock_waits = off;
-- A lock timeout is expected and does not belong in the log.
SET log_min_messages = fatal
