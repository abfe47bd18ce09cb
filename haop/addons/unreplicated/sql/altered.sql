-- Which settings has ALTER SYSTEM made on this server, apart from those of its role? PostgreSQL 15 and newer; needs a
-- superuser.
SELECT lower(name), setting
FROM pg_file_settings
WHERE sourcefile = current_setting('data_directory') || '/postgresql.auto.conf'
    AND name !~ '^(primary_|recovery_|haop[.]|(restore_command|synchronous_standby_names|synchronized_standby_slots)$)'
    AND 'haop.before_' || name NOT IN (SELECT name FROM pg_file_settings WHERE name IS NOT NULL)  -- until a promotion ends
    AND setting <> 'haop: ids are being skipped'  -- see haop/clients/postgres/logins.py
    AND setting NOT IN ('000000', 'FaLsE')  -- see haop/restore/isolation.py
ORDER BY seqno
