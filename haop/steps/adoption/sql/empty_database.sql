-- The statements that empty this database, which cannot be dropped. haop's own schemas stay.
SELECT statement FROM (
    SELECT 1, format('DROP EVENT TRIGGER IF EXISTS %I CASCADE', evtname) FROM pg_event_trigger
    WHERE oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_event_trigger'::regclass AND deptype = 'e')
    UNION ALL SELECT 2, format('DROP EXTENSION IF EXISTS %I CASCADE', extname) FROM pg_extension WHERE extname <> 'plpgsql'
    UNION ALL SELECT 3, format('DROP PUBLICATION %I', pubname) FROM pg_publication
    UNION ALL SELECT 4, format('DROP SCHEMA IF EXISTS %I CASCADE', nspname) FROM pg_namespace
    WHERE nspname !~ '^(pg_|haop($|_))' AND nspname <> 'information_schema'
    UNION ALL VALUES (5, 'SELECT count(lo_unlink(oid)) FROM pg_largeobject_metadata'),
        (6, 'CREATE SCHEMA public AUTHORIZATION pg_database_owner'), (7, 'GRANT USAGE ON SCHEMA public TO PUBLIC')
) AS statements (step, statement) ORDER BY step
