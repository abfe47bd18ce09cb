-- Lets roles log in with a new password, and creates the missing superusers; safe to run again.
-- For psql and PostgreSQL 15 and newer; needs a superuser. The variable HAOP_ACCOUNTS is a JSON array of objects with
-- name, SCRAM verifier and kind: "existing", "superuser" (as initdb creates it) or "admin" (haop's own superuser).

-- The verifiers must not reach the log.
SET log_statement = 'none'; SET log_min_error_statement = 'panic'; SET log_min_duration_statement = -1;
\getenv accounts HAOP_ACCOUNTS
SELECT
    CASE WHEN kind <> 'existing' AND NOT EXISTS (SELECT FROM pg_roles WHERE rolname = account.name)
        THEN format('CREATE ROLE %I SUPERUSER', name)
    END,
    format('ALTER ROLE %I LOGIN %s PASSWORD %L', name, CASE kind
        WHEN 'superuser' THEN 'SUPERUSER CREATEDB CREATEROLE REPLICATION BYPASSRLS'
        WHEN 'admin' THEN 'SUPERUSER'
    END, verifier)
FROM json_to_recordset(:'accounts') AS account (name text, kind text, verifier text)
\gexec
