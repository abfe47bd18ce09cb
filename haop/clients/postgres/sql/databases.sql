-- Which databases exist, except template0, template1 and haop's, and do they allow connections? PostgreSQL 15 and newer.
-- Not filtered by datistemplate: the owner of a database can set that.
SELECT datname::text AS name, datallowconn AS open FROM pg_database
WHERE datname NOT IN ('template0', 'template1', 'haop_maintenance')
ORDER BY datname
