-- Which limits has ALTER ROLE set for these roles? One row for each role with limits. PostgreSQL 15 and newer.
SELECT rolname::text, limits
FROM pg_roles,
LATERAL (SELECT array_remove(ARRAY[
    CASE WHEN NOT rolcanlogin THEN 'NOLOGIN' END,
    CASE WHEN rolname = %(replicating)s AND NOT rolreplication THEN 'NOREPLICATION' END,
    CASE WHEN rolconnlimit <> -1 AND NOT rolsuper THEN 'CONNECTION LIMIT ' || rolconnlimit END,
    CASE WHEN rolvaliduntil < 'infinity' THEN 'VALID UNTIL ' || to_char(rolvaliduntil, 'YYYY-MM-DD HH24:MI TZ') END
], NULL) AS limits) AS hindrance
WHERE rolname = ANY(%(roles)s) AND limits <> '{}'
ORDER BY rolname
