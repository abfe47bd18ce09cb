-- Resets the settings of setup.sql that the user has not changed since. For psql; needs a superuser.
SELECT format('ALTER SYSTEM RESET %I', name)
FROM json_each_text(shobj_description(to_regrole('haop_roles'), 'pg_authid')::json)
JOIN pg_file_settings ON (name, setting) = (key, value)
WHERE sourcefile LIKE '%/postgresql.auto.conf' AND name = 'wal_keep_size' \gexec
