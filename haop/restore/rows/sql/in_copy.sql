-- Runs in a restored copy that is deleted afterwards, in place of the numbered files of a table restore. PostgreSQL 15 and
-- newer. The inserted script creates the table "sizes", and prints the file "rows.sql", which a role runs that can only read.
UPDATE pg_event_trigger SET evtenabled = 'D';
SET client_min_messages = error;
SET search_path = pg_catalog;
SET jit = off;
CREATE SCHEMA :"new";
CREATE ROLE :"new" LOGIN BYPASSRLS IN ROLE pg_read_all_data;
ALTER ROLE :"new" SET lc_monetary = 'C';
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), :'new') \gexec
CREATE TEMP TABLE sources (oid oid);  -- the script adds the tables that it reads; see partial.sh

\set file :folder/rows.sql
\o :file
-- The names of a database in SQL_ASCII need not be UTF-8.
SELECT getdatabaseencoding() = 'SQL_ASCII' AS is_unchecked \gset
\if :is_unchecked
    SET client_encoding = SQL_ASCII;
    SELECT 'SET client_encoding = SQL_ASCII;';
\endif
{script}
\o

\set file :folder/manifest
SELECT jsonb_object_agg(key, '[]'::jsonb) || jsonb_build_object('size', (SELECT coalesce(sum(bytes), 0) FROM sizes))
FROM unnest(ARRAY[{manifest}]) AS key \g :file
