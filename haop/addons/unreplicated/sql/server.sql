-- What do the primary's sessions and subscriptions have that a promotion may lose? One row for each: its kind and its
-- name. PostgreSQL 15 and newer; needs a superuser.
WITH clients AS (SELECT * FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name !~ '^haop')
SELECT 'session', 'advisory locks'
WHERE EXISTS (SELECT FROM pg_locks JOIN clients USING (pid) WHERE locktype = 'advisory' AND state = 'idle')
UNION ALL
-- No view has the channels of other sessions: a listener shows only while LISTEN is its last statement.
SELECT 'session', 'LISTEN channels' WHERE EXISTS (SELECT FROM clients WHERE query ~* '^\s*listen\s')
UNION ALL
SELECT CASE WHEN subsynccommit IN ('off', 'local') THEN 'subscription' ELSE 'synchronous subscription' END, subname::text
FROM pg_subscription
WHERE subenabled
ORDER BY 1, 2
