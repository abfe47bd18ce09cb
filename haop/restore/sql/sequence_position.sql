-- Creates the function that returns the last number that a sequence may have issued. PostgreSQL 15 and newer.
-- pg_sequence_last_value is NULL after RESTART WITH, as after an import, although the lower numbers are taken.
CREATE FUNCTION pg_temp.position(sequence regclass, increment bigint, OUT last numeric) LANGUAGE plpgsql AS $$ BEGIN
    EXECUTE format('SELECT last_value::numeric - CASE WHEN is_called THEN 0 ELSE sign($1::numeric) END FROM %s', sequence)
    INTO last USING increment;
END $$;
