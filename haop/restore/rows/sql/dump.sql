-- Runs in a restored copy that is deleted afterwards, in place of the numbered files of a table restore. PostgreSQL 15 and
-- newer. The file "rows.sql" prints the results of files.sql and sequences.sql; OID, key, name and columns of each table of
-- members.sql; and then the rows of each.
UPDATE pg_event_trigger SET evtenabled = 'D';
SET client_min_messages = error;
SET search_path = pg_catalog;
CREATE TEMP TABLE members AS
{members};
CREATE SCHEMA :"new";
CREATE ROLE :"new" LOGIN BYPASSRLS IN ROLE pg_read_all_data;
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), :'new') \gexec

-- COPY of a table is not planned, so it calls no function of a user. It refuses generated columns, which keys can have.
UPDATE pg_attribute SET attgenerated = '' WHERE attgenerated = 's' AND attrelid IN (SELECT oid FROM members);

\set file :folder/manifest
SELECT jsonb_object_agg(key, '[]'::jsonb) || jsonb_build_object('size', (SELECT coalesce(sum(pg_table_size(oid)), 0) FROM members))
FROM unnest(ARRAY[{manifest}]) AS key \g :file

\set file :folder/rows.sql
\o :file
SELECT format('SELECT %L;', (
{files}));
SELECT format('SELECT %L;', (
{steps}));
SELECT format('SELECT %L;', json_build_array(oid::bigint, key, oid::regclass::text, columns)) FROM members ORDER BY oid;
SELECT $$SELECT '\.';$$;
SELECT format($$COPY %s TO STDOUT; SELECT '\.';$$, oid::regclass) FROM members ORDER BY oid;
\o
