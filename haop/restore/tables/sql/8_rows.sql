-- Writes the file "rows.sql", which the reading role runs after pg_dump. It prints the rows in the manifest's order, and then
-- what SELECT counts in each table. COPY converts nothing for SQL_ASCII, so the rows keep their bytes.
ALTER ROLE :"new" SET lc_monetary = 'C';
CREATE TEMP TABLE sources AS SELECT source::oid FROM loads UNION SELECT member FROM families;  -- see partial.sh
\set file :folder/rows.sql
\o :file

-- COPY of a table is not planned, so it calls no function of a user.
SELECT format($$COPY %s %s TO STDOUT (ENCODING 'SQL_ASCII'); SELECT '\.';$$, source, '(' || columns || ')') FROM loads WHERE NOT is_selected ORDER BY place;

-- Extensions and function bodies find objects by their former names. Planning runs the functions of indexes and statistics,
-- so those are hidden. It still runs those of a partition key, so the role may read only what is restored.
SELECT '\connect - ' || session_user;
SELECT format('UPDATE %s SET %snamespace = %s WHERE oid = ANY (%L);', catalogs.classid, prefix, pg_namespace.oid, array_agg(objid))
FROM moves JOIN objects USING (key) JOIN catalogs USING (classid) JOIN pg_namespace ON nspname = home
GROUP BY catalogs.classid, prefix, pg_namespace.oid;
SELECT format('UPDATE pg_class SET relhasindex = false WHERE oid = ANY (%L);', array_agg(member)) FROM families;
SELECT format('DELETE FROM pg_statistic_ext; REVOKE pg_read_all_data FROM %I;', :'new');
SELECT DISTINCT format('GRANT USAGE ON SCHEMA %I TO %I;', home, :'new') FROM reached JOIN objects USING (key);
SELECT format('GRANT SELECT ON %I.%I TO %I;', home, name, :'new') FROM coming
WHERE key IN (SELECT key FROM counted UNION SELECT key FROM loads WHERE is_selected);

SELECT '\connect - ' || :'new';
SELECT 'SET constraint_exclusion = off; SET jit = off;';
SELECT 'SET timescaledb.disable_load = off;' WHERE EXISTS (SELECT FROM loads WHERE is_selected);
SELECT format($$COPY (SELECT %s FROM %I.%I) TO STDOUT (ENCODING 'SQL_ASCII'); SELECT '\.';$$, columns, home, name)
FROM loads JOIN coming USING (key) WHERE is_selected ORDER BY place;
SELECT format('COPY (SELECT %s, count(*) FROM %I.%I) TO STDOUT;', key, home, name) FROM counted JOIN coming USING (key);
SELECT $$SELECT '\.';$$;
\o
