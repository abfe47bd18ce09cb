-- A script for in_copy.sql. It prints the results of files.sql and sequences.sql, and OID, key, name and columns of each table
-- of members.sql; the OIDs of the large objects, if they are wanted; and then the rows of each table.
CREATE TEMP TABLE members AS
{members};
INSERT INTO sources SELECT oid FROM members;
CREATE TEMP TABLE sizes AS SELECT pg_table_size(oid) AS bytes FROM members;

-- COPY of a table is not planned, so it calls no function of a user. It refuses generated columns, which keys can have.
UPDATE pg_attribute SET attgenerated = '' WHERE attgenerated = 's' AND attrelid IN (SELECT oid FROM members);

SELECT format('SELECT %L;', (
{files}));
SELECT format('SELECT %L;', (
{steps}));
SELECT format('SELECT %L;', json_build_array(oid::bigint, key, oid::regclass::text, columns)) FROM members ORDER BY oid;
SELECT $$SELECT '\.';$$;
SELECT $$COPY (SELECT oid FROM pg_largeobject_metadata WHERE {lists_large_objects}) TO STDOUT; SELECT '\.';$$;
SELECT format($$COPY %s TO STDOUT (ENCODING 'SQL_ASCII'); SELECT '\.';$$, oid::regclass) FROM members ORDER BY oid;
