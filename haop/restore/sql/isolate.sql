-- Makes each function of this database fail that reaches another server: the handlers of foreign tables, and those of
-- dblink and http. A call first applies the function's settings, and this one names no tablespace, so the error has
-- its text. The functions belong to extensions, so a dump has none of this. Safe to repeat; needs a superuser.
DO $$
DECLARE
    barrier constant text := 'default_tablespace=haop: a copy or rehearsal reaches no other server';
BEGIN
    UPDATE pg_proc SET proconfig = array_remove(proconfig, barrier) || barrier
    WHERE prorettype = 'fdw_handler'::regtype AND proname <> 'file_fdw_handler'
        OR probin ~ '(^|/)(dblink|http)(-[0-9.]+)?$' AND proname <> 'dblink_fdw_validator';
    IF FOUND THEN
        -- This catalog is shared, so one query finds all databases to release.
        EXECUTE format('ALTER DATABASE %I SET haop.isolated = on', current_database());
    END IF;
END $$;
