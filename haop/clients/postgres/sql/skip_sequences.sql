-- Advances each sequence of this database past the numbers that lost data may have issued. A short sequence keeps half of
-- its remaining numbers. If a sequence fails, the others are advanced before the error is raised. PostgreSQL 15 and newer;
-- needs a superuser, and no open transaction. It has no empty line, at which a single-user server would end the statement.
DO $$
DECLARE
    sequence record;
    next numeric;
    bound numeric;
    steps numeric;
    visited integer := 0;
    failures text[] := '{{}}';
BEGIN
    -- The statistics of the catalogs may be outdated, and nested loops over thousands of tables take minutes.
    SET LOCAL enable_nestloop = off;
    SET LOCAL jit = off;
    FOR sequence IN
        -- A column may be narrower than its sequence, as after CREATE SEQUENCE or an upgrade from PostgreSQL 9.
        WITH uses (seqrelid, attrelid, attnum) AS (
            SELECT objid, refobjid, refobjsubid FROM pg_depend
            WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass
            UNION ALL SELECT refobjid, adrelid, adnum FROM pg_depend JOIN pg_attrdef ON pg_attrdef.oid = objid
            WHERE classid = 'pg_attrdef'::regclass AND refclassid = 'pg_class'::regclass
        ), columns AS (
            SELECT seqrelid, min(CASE atttypid WHEN 'int2'::regtype THEN 32767 WHEN 'int4'::regtype THEN 2147483647 END) AS column_max
            FROM uses JOIN pg_attribute USING (attrelid, attnum) GROUP BY seqrelid
        )
        SELECT seqrelid AS id, seqincrement AS increment, CASE WHEN seqincrement > 0 THEN seqmax ELSE seqmin END AS bound, column_max
        FROM pg_sequence JOIN pg_class ON oid = seqrelid LEFT JOIN columns USING (seqrelid)
        WHERE relpersistence <> 't' AND NOT seqcycle
    LOOP
        BEGIN
            next := nextval(sequence.id);
            bound := sequence.bound;
            IF abs(next) <= sequence.column_max THEN
                bound := greatest(-sequence.column_max, least(sequence.column_max, bound));
            END IF;
            -- Whole steps from the next number: an application may tell its servers apart by the remainder of an id.
            steps := least({steps}, div(div(bound - next, sequence.increment) + 1, 2));
            IF steps > 1 THEN
                next := setval(sequence.id, (next + (steps - 1) * sequence.increment)::bigint);
            END IF;
        EXCEPTION
            WHEN sequence_generator_limit_exceeded THEN NULL;
            WHEN OTHERS THEN failures := failures || format('%s: %s', sequence.id::regclass, SQLERRM);
        END;
        visited := visited + 1;
        IF visited % 200 = 0 THEN
            COMMIT;  -- The locks of thousands of sequences would not fit into the lock table.
        END IF;
    END LOOP;
    COMMIT;
    IF cardinality(failures) > 0 THEN
        RAISE '% of % sequences failed; %', cardinality(failures), visited, failures[1];
    END IF;
END $$;
