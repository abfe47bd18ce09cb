-- What are a role's attributes, and which databases may it connect to? One row; none without the role. PostgreSQL 15
-- and newer. Its name comes from a setting of this session: SELECT set_config('haop.role', 'replicator', false)
SELECT
    array_remove(ARRAY[
        CASE WHEN role.rolcanlogin THEN 'LOGIN' END,
        CASE WHEN role.rolreplication THEN 'REPLICATION' END,
        CASE WHEN role.rolsuper THEN 'SUPERUSER' END,
        CASE WHEN role.rolcreatedb THEN 'CREATEDB' END,
        CASE WHEN role.rolcreaterole THEN 'CREATEROLE' END,
        CASE WHEN role.rolbypassrls THEN 'BYPASSRLS' END
    ], NULL) AS attributes,
    ARRAY(
        SELECT DISTINCT granted.rolname::text
        FROM pg_auth_members AS membership
        JOIN pg_roles AS granted ON granted.oid = membership.roleid
        WHERE membership.member = role.oid
            -- The group of `haop protect` stays in the data. It counts only if somebody has given it a right.
            AND (granted.rolname <> 'haop_roles'
                OR granted.rolsuper OR granted.rolcreatedb OR granted.rolcreaterole OR granted.rolbypassrls
                OR membership.admin_option
                OR (SELECT has_database_privilege(granted.oid, oid, 'CREATE') FROM pg_database WHERE datname = 'haop_maintenance')
                OR granted.oid IN (SELECT member FROM pg_auth_members)
                OR granted.oid IN (
                    SELECT refobjid FROM pg_shdepend
                    WHERE (classid, objid) NOT IN (SELECT tableoid, oid FROM pg_database WHERE datname = 'haop_maintenance')))
        ORDER BY 1
    ) AS member_of,
    ARRAY(
        SELECT datname::text
        FROM pg_database
        -- Only databases with explicit privileges: by default everyone may connect, which haop did not decide.
        WHERE datallowconn AND datacl IS NOT NULL AND has_database_privilege(role.oid, oid, 'CONNECT')
            -- Nor did it decide that in an adopted server, whose applications may rely on it.
            AND (current_setting('haop.adopted') = 'off' OR role.oid IN (SELECT grantee FROM aclexplode(datacl)))
        ORDER BY 1
    ) AS connects_to,
    ARRAY(
        SELECT DISTINCT datname::text
        FROM pg_shdepend AS depend
        JOIN pg_database AS database ON database.oid = depend.dbid
        WHERE depend.refclassid = 'pg_authid'::regclass AND depend.refobjid = role.oid
        ORDER BY 1
    ) AS found_in
FROM pg_roles AS role
WHERE role.rolname = current_setting('haop.role')
