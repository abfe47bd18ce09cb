-- Which databases have the setting of `suspend_indexes.sql`?
SELECT datname FROM pg_db_role_setting JOIN pg_database ON pg_database.oid = setdatabase, unnest(setconfig) AS setting
WHERE setrole = 0 AND starts_with(setting, 'haop.suspended_indexes=')
