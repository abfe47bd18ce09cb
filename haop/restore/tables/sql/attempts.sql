    FOR attempt IN 1..10 LOOP
    BEGIN
{statements}
        RETURN;
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        -- This releases all locks, so the queries that have queued behind them can run.
        RAISE NOTICE 'another transaction uses one of the tables (attempt % of 10)', attempt;
        PERFORM pg_sleep(1);
    END;
    END LOOP;
    RAISE 'could not get a lock, so nothing was changed'
        USING HINT = 'End the long transaction that pg_stat_activity shows, and run this file again.';
