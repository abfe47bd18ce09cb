-- Runs in a restored copy after copy.sql, as a role that can only read. PostgreSQL 15 and newer. It prints these parts,
-- each followed by a line "\.":
--
--   the header of copy.sql, and the error of the condition, if any
--   for the matching and the further rows with their ancestors, and then for the dependents with theirs:
--     each reference of a row: key, table and ctid of the row, table and ctid of its parent
--     each row: its table, its ctid, m if it matches or f if it is a further row, and its columns
SET client_min_messages = error;
SET jit = off;
SET search_path = pg_catalog, haop_rows, pg_temp;
-- The names of a database in SQL_ASCII need not be UTF-8.
SELECT 'SET client_encoding = SQL_ASCII' WHERE getdatabaseencoding() = 'SQL_ASCII' \gexec
TABLE header;
CREATE TEMP TABLE found (relation oid, place tid, role text, is_printed boolean DEFAULT false, PRIMARY KEY (relation, place));
CREATE TEMP TABLE reached (relation oid, place tid, PRIMARY KEY (relation, place));
CREATE TEMP TABLE frontier (relation oid, place tid);
CREATE TEMP TABLE links (key bigint, child oid, child_place tid, parent oid, parent_place tid, is_new boolean DEFAULT true);

-- Returns the error of the condition as JSON, or null.
CREATE FUNCTION pg_temp.find_matches() RETURNS json LANGUAGE plpgsql SET search_path = pg_catalog SET TimeZone = UTC AS $$
DECLARE
    wish record;
    query text;
    single refcursor;
BEGIN
    SELECT *, relnamespace::regnamespace AS schema INTO wish FROM haop_rows.wish JOIN pg_class ON oid = chosen;
    IF NOT FOUND THEN RETURN NULL; END IF;
    query := format(E'SELECT tableoid, ctid FROM %s WHERE (\n%s\n)', wish.chosen::regclass, wish.condition);
    EXECUTE format('SET LOCAL TIME ZONE INTERVAL %L', wish.zone);
    PERFORM set_config('search_path', format('pg_catalog, %s, public', wish.schema), true);
    OPEN single FOR EXECUTE query;  -- a cursor takes only one statement
    CLOSE single;
    EXECUTE format('INSERT INTO pg_temp.found SELECT *, ''m'' FROM (%s) AS matching', query);
    RETURN NULL;
EXCEPTION WHEN OTHERS THEN
    RETURN json_build_array(SQLSTATE, SQLERRM);
END $$;

-- Adds to "links" the references from the rows of "frontier", or those to them.
CREATE FUNCTION pg_temp.link(is_upward boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    key record;
    part record;
    known text;
BEGIN
    ANALYZE frontier;
    FOR key IN
        SELECT keys.*, CASE WHEN is_upward THEN child ELSE parent END AS near, CASE WHEN is_upward THEN parent ELSE child END AS far,
            array_to_string(CASE WHEN is_upward THEN keys.columns ELSE parent_columns END, ', ') AS near_columns
        FROM keys, wish
        WHERE CASE WHEN is_upward THEN child ELSE parent END IN (
                SELECT above FROM frontier JOIN families ON member = relation AND is_in_keys)
            AND (wish.columns IS NULL OR wish.columns && keys.columns OR child <> chosen OR parent = chosen)
    LOOP
        -- Each partition is asked only for its own rows. A table for each call would fill the lock table.
        known := format('pg_temp.known_%s_%s', key.id, is_upward);
        IF to_regclass(known) IS NULL THEN
            EXECUTE format(
                'CREATE TABLE %s AS SELECT tableoid AS "haop table", ctid AS "haop place", %s FROM ONLY %s WITH NO DATA',
                known, key.near_columns, key.near::regclass);
        END IF;
        FOR part IN
            SELECT relation, array_agg(place) AS places FROM frontier JOIN families ON member = relation AND is_in_keys
            WHERE above = key.near GROUP BY relation
        LOOP
            EXECUTE format(
                'INSERT INTO %s SELECT tableoid, ctid, %s FROM ONLY %s WHERE ctid = ANY ($1)',
                known, key.near_columns, part.relation::regclass) USING part.places;
        END LOOP;
        EXECUTE format('ANALYZE %s', known);
        EXECUTE format(
            CASE WHEN is_upward
                THEN 'INSERT INTO links SELECT $1, c."haop table", c."haop place", p.tableoid, p.ctid FROM %s AS c JOIN %s AS p ON %s'
                ELSE 'INSERT INTO links SELECT $1, c.tableoid, c.ctid, p."haop table", p."haop place" FROM %s AS p JOIN %s AS c ON %s' END,
            known, (SELECT CASE relkind WHEN 'r' THEN 'ONLY ' ELSE '' END || oid::regclass FROM pg_class WHERE oid = key.far), key.test)
        USING key.id;
        EXECUTE format('DELETE FROM %s', known);
    END LOOP;
    DELETE FROM frontier;
END $$;

CREATE FUNCTION pg_temp.find_ancestors() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    TRUNCATE links;
    INSERT INTO frontier SELECT relation, place FROM pg_temp.found WHERE NOT is_printed;
    WHILE FOUND LOOP
        PERFORM pg_temp.link(true);
        WITH parents AS (UPDATE links SET is_new = false WHERE is_new RETURNING parent, parent_place),
        added AS (INSERT INTO pg_temp.found SELECT *, '-' FROM parents ON CONFLICT DO NOTHING RETURNING relation, place)
        INSERT INTO frontier TABLE added;
    END LOOP;
END $$;

CREATE FUNCTION pg_temp.find_dependents() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    TRUNCATE links;
    UPDATE pg_temp.found SET is_printed = true;
    INSERT INTO reached SELECT relation, place FROM pg_temp.found WHERE role = 'm';
    INSERT INTO frontier TABLE reached;
    WHILE FOUND LOOP
        PERFORM pg_temp.link(false);
        WITH children AS (DELETE FROM links RETURNING child, child_place),
        added AS (INSERT INTO reached TABLE children ON CONFLICT DO NOTHING RETURNING *)
        INSERT INTO frontier TABLE added;
    END LOOP;
    INSERT INTO pg_temp.found SELECT *, '-' FROM reached ON CONFLICT DO NOTHING;
END $$;

-- With --column, a matching row has only those columns and its key.
CREATE TEMP VIEW printing AS
SELECT format(
    'COPY (SELECT tableoid, ctid, %L%s FROM ONLY %s WHERE ctid = ANY (ARRAY('
    'SELECT place FROM pg_temp.found WHERE (relation, role, is_printed) = (%s, %1$L, false)))) TO STDOUT (ENCODING ''SQL_ASCII'')',
    role, (
        SELECT string_agg(', ' || CASE
            WHEN role <> 'm' OR columns IS NULL OR quote_ident(attname) = ANY (kept_columns) OR attnum = ANY (kept_numbers)
            THEN quote_ident(attname) ELSE 'NULL' END, '' ORDER BY attnum)
        FROM pg_attribute, wish WHERE attrelid = relation AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'),
    relation::regclass, relation)
FROM (SELECT DISTINCT relation, role FROM pg_temp.found WHERE NOT is_printed AND relation IN (SELECT member FROM families)) AS parts
ORDER BY relation;

SELECT coalesce(pg_temp.find_matches(), 'null');
SELECT '\.';
INSERT INTO found SELECT *, 'f' FROM further ON CONFLICT DO NOTHING;
DO 'BEGIN PERFORM pg_temp.find_ancestors(); END';
COPY links (key, child, child_place, parent, parent_place) TO STDOUT;
SELECT '\.';
TABLE printing \gexec
SELECT '\.';
DO 'BEGIN PERFORM pg_temp.find_dependents(); PERFORM pg_temp.find_ancestors(); END';
COPY links (key, child, child_place, parent, parent_place) TO STDOUT;
SELECT '\.';
TABLE printing \gexec
SELECT '\.';
