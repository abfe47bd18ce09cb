-- Which settings and functions of this database could misuse a superuser's session? One row. PostgreSQL 15 and newer.
SELECT
    (SELECT substr(setting, 13)
        FROM pg_db_role_setting, unnest(setconfig) AS setting
        WHERE setrole = 0 AND setting ^@ 'search_path='
        AND setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())) AS search_path,
    ARRAY(
        SELECT function.oid::regprocedure::text
        FROM pg_proc AS function
        JOIN pg_roles AS owner ON owner.oid = function.proowner AND owner.rolsuper
        WHERE function.prosecdef
        AND NOT EXISTS (SELECT FROM unnest(function.proconfig) AS setting WHERE setting ^@ 'search_path=')
        AND NOT EXISTS (SELECT FROM pg_depend AS depend WHERE depend.deptype = 'e'
            AND depend.classid = 'pg_proc'::regclass AND depend.objid = function.oid)
        AND (function.proacl IS NULL OR EXISTS (
            SELECT FROM aclexplode(function.proacl) AS entry
            LEFT JOIN pg_roles AS grantee ON grantee.oid = entry.grantee
            WHERE entry.privilege_type = 'EXECUTE' AND grantee.rolsuper IS NOT TRUE))
        ORDER BY 1 LIMIT 20
    ) AS definers
