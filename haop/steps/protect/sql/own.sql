-- What haop has added to a server, as one JSON object: the roles with a grant on its database, and the settings of
-- setup.sql that the user has not changed since. PostgreSQL 15 and newer; needs a superuser.
SELECT json_build_object(
    'roles', ARRAY(SELECT DISTINCT pg_get_userbyid(grantee) FROM pg_database, aclexplode(datacl)
        WHERE datname = 'haop_maintenance' AND grantee <> 10),  -- 10: the superuser of initdb
    'settings', ARRAY(
        SELECT name FROM json_each_text(shobj_description(to_regrole('haop_roles'), 'pg_authid')::json)
        JOIN pg_file_settings AS f ON (name, setting) = (key, value) JOIN pg_settings AS s USING (name, sourcefile)
        WHERE sourcefile LIKE '%/postgresql.auto.conf'))
