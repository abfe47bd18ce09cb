-- Resets the summarize_wal that 0.6.0 has set in a protected server, for its incremental backups. For psql; needs a
-- superuser; safe to run again. The comment on haop_roles lists haop's settings, so the owner's own value stays.
SELECT 'ALTER SYSTEM RESET summarize_wal', 'SELECT pg_reload_conf()'
FROM json_each_text(shobj_description(to_regrole('haop_roles'), 'pg_authid')::json)
JOIN pg_file_settings ON (name, setting) = (key, value)
WHERE name = 'summarize_wal' AND sourcefile LIKE '%/postgresql.auto.conf' LIMIT 1 \gexec

-- From here on, any value is the owner's.
SELECT format('COMMENT ON ROLE haop_roles IS %L', settings - 'summarize_wal')
FROM CAST(shobj_description(to_regrole('haop_roles'), 'pg_authid') AS jsonb) AS settings
WHERE settings ? 'summarize_wal' \gexec
