BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;
{settings}
SET CONSTRAINTS ALL IMMEDIATE;
CREATE SCHEMA {scratch};

-- Returns whether conflicts have stopped the undo.
CREATE FUNCTION {scratch}.undo(may_skip boolean) RETURNS boolean LANGUAGE plpgsql AS {quote}
DECLARE
    zone text := current_setting('TimeZone');
    written oid[] := ARRAY[{written}];
    checksum text;
    files text;
    set_back text;
    switch record;
    switch_on text[] := ARRAY[]::text[];
    statement text;
    conflicts bigint := 0;
    summary jsonb;
    conflict_tables text;
    known bigint;
    counts bigint[];
    title text := {title};
    mark text := {mark};
    is_trial boolean := {is_trial};  -- it only looks for conflicts
    is_last boolean := {is_last};  -- of the transactions that change rows
    unchanged text := {unchanged};
    is_stopped boolean;
BEGIN
    IF is_trial AND may_skip THEN
        RETURN false;
    END IF;
    PERFORM set_config('search_path', 'pg_catalog, pg_temp', true), set_config('TimeZone', 'UTC', true);
    IF to_regnamespace('{schema}') IS NULL THEN
        RAISE 'this database does not have the schema {schema}'
            USING HINT = 'Run the command that haop has printed. If the schema was dropped, repeat the haop command that wrote this file.';
    END IF;
    -- Reads go on. Writes wait, and so do the checks of foreign keys that refer to these tables.
    IF to_regclass('{schema}.{undone}') IS NULL THEN
        EXECUTE {lock};
    END IF;
    IF EXISTS (SELECT FROM pg_class WHERE relnamespace = '{schema}'::text::regnamespace AND relname = '{undone}') THEN
        IF NOT is_last THEN
            RETURN false;
        END IF;
        RAISE NOTICE 'already undone, so nothing was changed: %', title;
        SELECT skipped_rows, skipped_in INTO conflicts, conflict_tables FROM {schema}.undone;
        IF conflicts > 0 THEN
            RAISE WARNING 'conflicts that were skipped, and are still not undone: %', conflicts USING HINT = format(
                'This file cannot undo them any more. Copy the rows that you need from: %s', conflict_tables);
        END IF;
        RETURN false;
    END IF;
    EXECUTE {checksum_query} INTO checksum;
    IF checksum <> {checksum} THEN
        RAISE 'a column, a key or the owner of a table has changed since this file was written, so %', unchanged
            USING HINT = 'Repeat the haop command that wrote it.';
    END IF;
    EXECUTE {files_query} INTO files;
    IF files <> {files} THEN
        RAISE 'a table was truncated or rewritten since this file was written, or its sequence restarted, so %', unchanged
            USING HINT = 'Repeat the haop command that wrote it.';
    END IF;
    -- setval gives a sequence no new file. After setval(..., false) the position reads as NULL, which may hide a step back.
    SELECT string_agg(sequence::regclass::text, ', ') INTO set_back
    FROM json_to_recordset({positions}) AS former (sequence oid, increment numeric, last numeric, is_called boolean)
    WHERE coalesce((pg_sequence_last_value(sequence) - last) * increment < 0, is_called);
    IF set_back IS NOT NULL THEN
        RAISE 'a sequence may have been set back since this file was written, so %: %', unchanged, set_back USING HINT =
            'If new rows have got the ids of deleted ones, first give them other ids: a new undo may take them for the old rows. '
            'Then repeat the haop command that wrote this file.';
    END IF;

    -- A foreign key's action fires the statement triggers of the referring table, even if it finds no row there.
    -- Policies would hide rows: those of another owner's table cause an error instead.
    FOR switch IN
        WITH touched (oid) AS (
            SELECT unnest(written)
            UNION SELECT conrelid FROM pg_constraint JOIN pg_class ON pg_class.oid = conrelid AND relowner = current_user::text::regrole
            WHERE confrelid = ANY (ARRAY[{losing_keys}]::oid[]) AND (confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd'))
        ), enabled (relation, kind, name, state) AS (
            SELECT tgrelid, 'TRIGGER', tgname, tgenabled FROM pg_trigger
            WHERE NOT tgisinternal AND (tgrelid = ANY (written) OR tgtype & 1 = 0)
            UNION ALL SELECT ev_class, 'RULE', rulename, ev_enabled FROM pg_rewrite
        )
        SELECT relation::regclass, format('DISABLE %s %I', kind, name) AS off,
            format('ENABLE %s %s %I', CASE state WHEN 'A' THEN 'ALWAYS' END, kind, name) AS back
        FROM enabled WHERE relation IN (TABLE touched) AND state IN ('O', 'A')
        UNION ALL
        SELECT oid, 'NO FORCE ROW LEVEL SECURITY', 'FORCE ROW LEVEL SECURITY' FROM pg_class
        WHERE oid = ANY (written || ARRAY[{neighbours}]::oid[]) AND pg_has_role(relowner, 'USAGE') AND row_security_active(oid)
    LOOP
        EXECUTE format('ALTER TABLE ONLY %s %s', switch.relation, switch.off);
        switch_on := switch_on || format('ALTER TABLE ONLY %s %s', switch.relation, switch.back);
    END LOOP;
    PERFORM set_config('search_path', {search_path}, true), set_config('TimeZone', zone, true), set_config('row_security', 'off', true);

    CREATE FUNCTION {schema}.finds(query text, key text[]) RETURNS boolean LANGUAGE plpgsql AS
        'DECLARE answer boolean; BEGIN EXECUTE query INTO answer USING key; RETURN answer; END';
    CREATE UNLOGGED TABLE {schema}.skipped (n bigint PRIMARY KEY, reason text);
    CREATE UNLOGGED TABLE {schema}.kept (n bigint PRIMARY KEY, places int[], reason text);
    CREATE UNLOGGED TABLE {schema}.rewritten (n bigint PRIMARY KEY);
{first}
{own_conflicts}
    -- A skipped row or column keeps its keys, or stays away, which can be a conflict for further rows.
    LOOP
        ANALYZE {schema}.skipped, {schema}.kept;
        TRUNCATE {schema}.rewritten;
        known := (SELECT count(*) FROM {schema}.skipped) + (SELECT coalesce(sum(cardinality(places)), 0) FROM {schema}.kept);
{further_conflicts}
        IF EXISTS (TABLE {schema}.rewritten) THEN
{of_rewritten_rows}
        END IF;
        EXIT WHEN known = (SELECT count(*) FROM {schema}.skipped) + (SELECT coalesce(sum(cardinality(places)), 0) FROM {schema}.kept);
    END LOOP;
    conflicts := (SELECT count(*) FROM {schema}.skipped FULL JOIN {schema}.kept USING (n));
{reports}

    is_stopped := conflicts > 0 AND NOT may_skip;
    IF NOT (is_stopped OR is_trial) THEN
{doubts}
{writes}
        SELECT coalesce(sum((obj_description(oid, 'pg_class')::jsonb -> 'rows')::bigint), 0),
            array_to_string((array_agg(oid::regclass ORDER BY oid))[:10], ', ') || CASE WHEN count(*) > 10 THEN ', ...' ELSE '' END
        INTO conflicts, conflict_tables
        FROM pg_class WHERE relnamespace = '{schema}'::text::regnamespace AND relkind = 'r' AND relname ~ '_conflicts$';
        CREATE UNLOGGED TABLE {schema}.{undone} AS SELECT now() AS at, conflicts AS skipped_rows, conflict_tables AS skipped_in;
        IF mark IS NOT NULL THEN
            -- As jsonb, the escapes in a database's name might not fit its encoding.
            EXECUTE format('COMMENT ON TABLE {schema}.{undone} IS %L', format('%s, "skipped": %s}}', left(mark, -1), conflicts));
        END IF;
    END IF;
    DROP TABLE {schema}.skipped, {schema}.kept, {schema}.rewritten;
    DROP FUNCTION {schema}.finds;
    -- Rows that were written to an unlogged table reach no subscriber of a publication FOR ALL TABLES.
    FOR statement IN
        SELECT format('ALTER TABLE %s SET LOGGED', oid::regclass) FROM pg_class
        WHERE relnamespace = '{schema}'::text::regnamespace AND relkind = 'r' AND relpersistence = 'u'
    LOOP
        EXECUTE statement;
    END LOOP;
    FOREACH statement IN ARRAY switch_on LOOP
        EXECUTE statement;
    END LOOP;
    IF is_last AND conflicts = 0 THEN
        RAISE NOTICE 'undone: %', title;
        RAISE NOTICE 'when you no longer need the rows in {schema}: %', {drop};
    ELSIF is_last AND NOT is_stopped THEN
        RAISE NOTICE 'undone: %; conflicts skipped: %', title, conflicts;
        RAISE NOTICE 'this file cannot undo the skipped rows any more; copy those that you need from: %', conflict_tables;
        RAISE NOTICE 'that schema has the only copy of the skipped rows outside the backups; once you need none of them: %', {drop};
    END IF;
    RETURN is_stopped;
END {quote};

{as_owner}

DO $$ BEGIN
{begin_attempts}
        REFRESH MATERIALIZED VIEW {scratch}.as_owner;
{end_attempts}
END $$;

-- A query on the view could run code of its owner.
SELECT pg_relation_size('{scratch}.as_owner') > 0 {keep_result}
DROP MATERIALIZED VIEW {scratch}.as_owner;
DROP FUNCTION {scratch}.undo;
DROP SCHEMA {scratch};
COMMIT;
