-- Undoes isolate.sql in this database. Needs a superuser.
DO $$
DECLARE
    barrier constant text := 'default_tablespace=haop: a copy or rehearsal reaches no other server';
BEGIN
    UPDATE pg_proc SET proconfig = nullif(array_remove(proconfig, barrier), '{}') WHERE barrier = ANY (proconfig);
    EXECUTE format('ALTER DATABASE %I RESET haop.isolated', current_database());
END $$;
