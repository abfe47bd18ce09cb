-- What decides who can log in, and with which settings: a word "access", and an x with a JSON object in hexadecimal.
-- It has the hashes of the passwords. Files are in hexadecimal once more. PostgreSQL 15 and newer; needs a superuser.
SELECT 'access x' || encode(textsend(json_build_object(
    'roles', (SELECT json_object_agg(rolname, json_build_object(
            'verifier', coalesce(rolpassword, ''),
            'attributes', array_remove(ARRAY[
                CASE WHEN rolcanlogin THEN 'LOGIN' ELSE 'NOLOGIN' END,
                CASE WHEN rolsuper THEN 'SUPERUSER' END,
                'CONNECTION LIMIT ' || nullif(rolconnlimit, -1),
                'VALID UNTIL ' || to_char(nullif(rolvaliduntil, 'infinity') AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI "UTC"')
            ], NULL)))
        FROM pg_authid WHERE rolname !~ '^pg_'),
    'settings', (SELECT coalesce(json_object_agg(coalesce(
                nullif(concat_ws(' in ', 'the role ' || rolname, 'the database ' || datname), ''), 'all roles'), setconfig), '{}')
        FROM pg_db_role_setting LEFT JOIN pg_authid ON pg_authid.oid = setrole LEFT JOIN pg_database ON pg_database.oid = setdatabase
        WHERE setconfig IS NOT NULL),
    'files', (SELECT coalesce(json_object_agg(name, encode(pg_read_binary_file(name, 0, 1048576, true), 'hex')), '{}')
        FROM pg_ls_dir('.') AS name
        WHERE name IN ('pg_hba.conf', 'pg_ident.conf', 'postgresql.conf', 'postgresql.auto.conf')),
    -- The files that the server reads; the path of one in the data directory is relative.
    'edited_at', (SELECT coalesce(json_object_agg(replace(path, current_setting('data_directory') || '/', ''),
            extract(epoch FROM greatest(modification, change))), '{}')
        FROM (
            SELECT sourcefile FROM pg_file_settings
            UNION SELECT current_setting('data_directory') || '/postgresql.auto.conf'
            UNION SELECT setting FROM pg_settings WHERE name IN ('config_file', 'hba_file', 'ident_file')
        ) AS files (path), pg_stat_file(path, true) WHERE modification IS NOT NULL)
)::text), 'hex')
