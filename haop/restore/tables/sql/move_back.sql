BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;
{settings}
CREATE SCHEMA {scratch};

CREATE FUNCTION {scratch}.create_objects() RETURNS boolean LANGUAGE plpgsql AS {quote}
DECLARE
    key record;
    each regclass;
    forced regclass[];
    detail text;
    warnings text[] := ARRAY[]::text[];
BEGIN
{definitions}

    FOR key IN SELECT *, source::regclass AS relation FROM (VALUES
{keys}
        (NULL, NULL, NULL::regclass, NULL, NULL)
    ) AS keys (name, source, target, addition, comment) WHERE name IS NOT NULL LOOP
        -- Policies that apply to the owner would hide rows from the check.
        forced := ARRAY(
            SELECT oid FROM pg_class WHERE relforcerowsecurity AND pg_has_role(relowner, 'USAGE') AND row_security_active(oid)
                AND (oid IN (key.relation, key.target) OR pg_partition_root(oid) IN (key.relation, key.target)));
        FOREACH each IN ARRAY forced LOOP
            EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', each);
        END LOOP;
        BEGIN
            EXECUTE format('ALTER TABLE %s %s; %s', key.source, key.addition, key.comment);
        EXCEPTION WHEN foreign_key_violation THEN
            GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
            IF current_setting('server_version_num')::int < 180000 AND (SELECT relkind = 'p' FROM pg_class WHERE oid = key.relation) THEN
                FOR each IN SELECT relid FROM pg_partition_tree(key.relation) WHERE isleaf LOOP
                    EXECUTE format('ALTER TABLE %s %s NOT VALID', each, key.addition);
                END LOOP;
                warnings := warnings || format(
                    E'foreign key %s is NOT VALID, and so only on its partitions: %s\n'
                    'Correct the rows, run VALIDATE CONSTRAINT on each partition, then: ALTER TABLE %s %s;',
                    key.name, detail, key.source, key.addition);
            ELSE
                EXECUTE format('ALTER TABLE %s %s NOT VALID; %s', key.source, key.addition, key.comment);
                warnings := warnings || format(
                    E'foreign key %s is NOT VALID: %s\nCorrect the rows, then: ALTER TABLE %s VALIDATE CONSTRAINT %s;',
                    key.name, detail, key.source, left(key.name, -length(' on ' || key.source)));
            END IF;
        END;
        FOREACH each IN ARRAY forced LOOP
            EXECUTE format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', each);
        END LOOP;
    END LOOP;

{other_tables}
    FOREACH detail IN ARRAY warnings LOOP
        RAISE WARNING '%', detail;
    END LOOP;
    RETURN true;
END {quote};

{as_owner}

DO {quote}
DECLARE
    subjects text := {subjects};
    caller text := current_setting('role');
    everyone text := (SELECT 'PUBLIC, ' || string_agg(quote_ident(rolname), ', ') || ' CASCADE' FROM pg_roles);
    created text[] := ARRAY[{labels}]::text[];
    is_emptied boolean := EXISTS (  -- by hand: this file would have dropped the schema
        SELECT FROM pg_namespace AS n WHERE nspname = '{schema}'
            AND NOT EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid) = (n.tableoid, n.oid)));
    place text;
    taken text;
    -- These existed at the restore, so this file does not move their copies.
    dropped_since text := (SELECT string_agg(each, ', ') FROM unnest(ARRAY[{left_behind}]::text[]) AS each WHERE to_regclass(each) IS NULL);
BEGIN
    IF dropped_since IS NOT NULL THEN
        RAISE 'this file cannot move back what was dropped after the restore, so nothing was changed: %', dropped_since
            USING HINT = 'Run the same haop restore table again, and then the command that it prints.';
    END IF;
{begin_attempts}
        place := (pg_identify_object({address}, 0)).schema;
        IF place IS NULL THEN
            RAISE 'this database does not have the restored copy of %', subjects
                USING HINT = 'Run the command that haop has printed. If the copy was dropped, restore again.';
        ELSIF place <> '{schema}' AND (cardinality(created) = 0 AND NOT is_emptied OR EXISTS (
            SELECT FROM pg_depend, pg_identify_object(classid, objid, 0)
            WHERE objid >= 16384 AND type || ' ' || identity = ANY (created)
        )) THEN
            RAISE NOTICE 'already moved back, so nothing was changed: %', subjects;
            RETURN;
        END IF;
        taken := (SELECT string_agg(each, ', ') FROM unnest(ARRAY[{relations}]::text[]) AS each WHERE to_regclass(each) IS NOT NULL);
        IF place = '{schema}' AND taken IS NOT NULL THEN
            RAISE 'the name is taken: % already exists, so nothing was changed', taken
                USING HINT = 'Copy the rows that you need from {schema}. Or drop the other table, and run this file again.';
        END IF;
{change_of_owner}
        IF place = '{schema}' THEN  -- else they were moved by hand
{moves}
        END IF;
        REFRESH MATERIALIZED VIEW {scratch}.as_owner;

        -- GRANT calls no code, so SET ROLE is safe here.
{grants}
        PERFORM set_config('role', caller, true);

        FOREACH place IN ARRAY string_to_array('{schemas}', ' ') LOOP
            CONTINUE WHEN to_regnamespace(place) IS NULL;
            BEGIN
                EXECUTE format('DROP SCHEMA %I', place);
            EXCEPTION WHEN dependent_objects_still_exist THEN
                EXECUTE format('ALTER SCHEMA %I OWNER TO %I', place, {loader});
                RAISE NOTICE 'the schema % stays, because it has further objects', place;
            END;
        END LOOP;
        RAISE NOTICE 'moved back: %', subjects;
{end_attempts}
END {quote};

DROP MATERIALIZED VIEW {scratch}.as_owner;
DROP FUNCTION {scratch}.create_objects;
DROP SCHEMA {scratch};
COMMIT;
