-- Gives this database, and the objects of the bootstrap superuser in it, to an ordinary role with the same password.
-- PostgreSQL 15 and newer; one transaction, safe to repeat: haop psql --superuser -v role=NAME -f ordinary_role.sql
-- The bootstrap superuser owns the catalog, so it cannot become an ordinary role, and REASSIGN OWNED refuses it.
-- If it is called NAME, it becomes NAME_bootstrap and loses its password and its sessions.
\set ON_ERROR_STOP on
\set QUIET on
SET search_path = pg_catalog, pg_temp;
SET lock_timeout = '5s';  -- the application waits behind a lock that this script waits for
SET haop.role = :'role';

DO $$
DECLARE
    wanted name := current_setting('haop.role');
    bootstrap pg_authid := (SELECT pg_authid FROM pg_authid WHERE oid = 10);
    statement text;
BEGIN
    IF EXISTS (SELECT FROM pg_user_mapping WHERE umuser = 10) THEN
        RAISE 'nothing was changed: % has user mappings, which an ordinary role may be unable to use', bootstrap.rolname;
    END IF;
    IF bootstrap.rolname = wanted THEN
        EXECUTE format('ALTER ROLE %I PASSWORD NULL', wanted);
        EXECUTE format('ALTER ROLE %I RENAME TO %I', wanted, left(wanted, 50) || '_bootstrap');
    END IF;
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = wanted) THEN
        -- Test runners create databases, and no policy has hidden rows from the superuser.
        EXECUTE format('CREATE ROLE %I LOGIN CREATEDB BYPASSRLS PASSWORD %L', wanted, bootstrap.rolpassword);
        EXECUTE format('COMMENT ON ROLE %I IS %L', wanted, 'replaces the bootstrap superuser');
        -- ALTER ROLE would need other quotes for each kind of setting.
        INSERT INTO pg_db_role_setting
        SELECT setdatabase, quote_ident(wanted)::regrole, setconfig FROM pg_db_role_setting WHERE setrole = 10;
    ELSIF shobj_description(quote_ident(wanted)::regrole, 'pg_authid') IS DISTINCT FROM 'replaces the bootstrap superuser' THEN
        RAISE 'nothing was changed: there is another role %; choose a new name', wanted;
    END IF;

    EXECUTE format('ALTER DATABASE %I OWNER TO %I', current_database(), wanted);
    FOR statement IN
        SELECT format('ALTER %s %s OWNER TO %I', replace(type, 'statistics object', 'statistics'), identity, wanted)
        FROM (
            SELECT tableoid, oid, nspowner FROM pg_namespace
            UNION ALL SELECT tableoid, oid, relowner FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
            UNION ALL SELECT tableoid, oid, proowner FROM pg_proc
            UNION ALL SELECT tableoid, oid, typowner FROM pg_type
            UNION ALL SELECT tableoid, oid, collowner FROM pg_collation
            UNION ALL SELECT tableoid, oid, oprowner FROM pg_operator
            UNION ALL SELECT tableoid, oid, cfgowner FROM pg_ts_config
            UNION ALL SELECT tableoid, oid, dictowner FROM pg_ts_dict
            UNION ALL SELECT tableoid, oid, stxowner FROM pg_statistic_ext
            UNION ALL SELECT 'pg_largeobject'::regclass::oid, oid, lomowner FROM pg_largeobject_metadata
        ) AS object (catalog, oid, owner), pg_identify_object(catalog, object.oid, 0)
        WHERE owner = 10 AND (object.oid >= 16384 OR identity = 'public' OR type = 'large object')
            AND coalesce(schema, identity) !~ '^(pg_|haop_(drill|pooler)$)'
            -- Members of extensions stay. Parts of another object, such as the sequence of a column, follow it.
            AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = catalog AND objid = object.oid AND objsubid = 0
                AND (deptype IN ('e', 'i') OR deptype = 'a' AND type = 'sequence'))
        UNION ALL
        -- A superuser needed no right to the objects of ordinary roles.
        SELECT format('GRANT %I TO %I', rolname, wanted)
        FROM pg_roles AS other
        WHERE oid IN (SELECT relowner FROM pg_class) AND rolname <> wanted AND rolname !~ '^pg_'
            AND NOT EXISTS (SELECT FROM pg_roles AS mighty WHERE mighty.rolsuper AND pg_has_role(other.oid, mighty.oid, 'MEMBER'))
        UNION ALL
        -- Other roles keep their rights to the objects that the application will create.
        SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %I %s GRANT %s ON %s TO %s', wanted,
            'IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, privilege_type,
            CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
                WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END,
            coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'))
        FROM pg_default_acl, aclexplode(defaclacl)
        WHERE defaclrole = 10 AND grantee <> 10
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

-- These sessions would go on as the superuser, and create tables that the new role cannot use.
SELECT count(pg_terminate_backend(pid)) AS ended
FROM pg_stat_activity
WHERE usesysid = 10 AND usename <> 'postgres' AND datname = current_database() AND backend_type = 'client backend' \gset
\echo the ordinary role :role owns the database :DBNAME and its objects; sessions ended: :ended
