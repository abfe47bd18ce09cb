-- The statements that remove all databases but those of initdb and haop, with what would prevent that.
-- Those of initdb are created again if the owner has dropped them.
SELECT statement FROM (
    SELECT 1, format('SELECT pg_terminate_backend(%s, 5000)', active_pid) FROM pg_replication_slots WHERE active AND slot_type = 'logical'
    UNION ALL SELECT 2, format('SELECT pg_drop_replication_slot(%L)', slot_name) FROM pg_replication_slots WHERE slot_type = 'logical'
    UNION ALL SELECT step, format(template, datname)
    FROM pg_database, (VALUES (3, 'ALTER DATABASE %I IS_TEMPLATE false'), (4, 'DROP DATABASE %I WITH (FORCE)')) AS steps (step, template)
    WHERE datname NOT IN ('postgres', 'template0', 'template1', 'haop_maintenance')
    UNION ALL SELECT 5, format('CREATE DATABASE %I TEMPLATE template0 IS_TEMPLATE %s', name, (name = 'template1')::text)
    FROM unnest(ARRAY['postgres', 'template1']) AS name WHERE name NOT IN (SELECT datname FROM pg_database)
) AS statements (step, statement) ORDER BY step
