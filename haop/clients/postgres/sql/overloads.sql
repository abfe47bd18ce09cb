-- Which functions and operators in the schema public belong to an ordinary role, and have the name of one that belongs
-- to a superuser, there or in pg_catalog? A call may resolve to them (PostgreSQL's manual, "Type Conversion").
-- The name of a type counts, too: a call such as text(x) is a cast only if no function fits. PostgreSQL 15 and newer.
WITH objects AS (
    SELECT proname AS name, pronamespace AS schema, proowner AS owner, 'function ' || oid::regprocedure AS description
    FROM pg_proc
    UNION ALL
    SELECT oprname, oprnamespace, oprowner, 'operator ' || oid::regoperator FROM pg_operator
    UNION ALL
    SELECT typname, typnamespace, typowner, NULL FROM pg_type WHERE typnamespace = 'pg_catalog'::regnamespace
), visible AS (
    SELECT name, description, rolsuper
    FROM objects JOIN pg_roles ON pg_roles.oid = owner JOIN pg_namespace ON pg_namespace.oid = schema
    WHERE nspname IN ('pg_catalog', 'public')
)
SELECT description FROM visible
WHERE NOT rolsuper AND name IN (SELECT name FROM visible WHERE rolsuper)
ORDER BY description
