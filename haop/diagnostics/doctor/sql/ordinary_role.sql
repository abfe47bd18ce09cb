-- Gives this database, and the objects of the bootstrap superuser in it, to an ordinary role with the same password.
-- PostgreSQL 15 and newer; one transaction, safe to repeat: haop psql --superuser -v role=NAME -f ordinary_role.sql
-- The bootstrap superuser owns the catalog, so it cannot become an ordinary role, and REASSIGN OWNED refuses it.
-- If it is called NAME, it becomes NAME_bootstrap and loses its password and its sessions.
-- With several databases, add -v more=on in all but the last. Until then logins do not change, so a failure locks nobody out.
\set ON_ERROR_STOP on
\set QUIET on
SET search_path = pg_catalog, pg_temp;
SET client_min_messages = warning;
SET lock_timeout = '5s';  -- the application waits behind a lock that this script waits for
SET haop.role = :'role';
\if :{?more} \else \set more off \endif
SET haop.more = :'more';

DO $$
DECLARE
    wanted name := current_setting('haop.role');
    bootstrap pg_authid := (SELECT pg_authid FROM pg_authid WHERE oid = 10);
    mark text := 'replaces the bootstrap superuser';
    -- The comment alone could come from any role with CREATEROLE.
    heir name := (SELECT rolname FROM pg_roles WHERE rolname IN (wanted, left(wanted, 50) || '_next')
        AND rolbypassrls AND shobj_description(oid, 'pg_authid') = mark);
    own_schemas text := '^(pg_|information_schema$|haop_(drill|pooler)$)';
    statement text;
    unusable text;
BEGIN
    IF EXISTS (SELECT FROM pg_user_mapping WHERE umuser IN (0, 10)) THEN
        RAISE 'nothing was changed: % has user mappings, which an ordinary role may be unable to use', bootstrap.rolname;
    END IF;
    IF bootstrap.rolname = wanted AND EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'logical') THEN
        RAISE 'nothing was changed: consumers of logical slots could no longer log in as %; choose a new name', wanted;
    END IF;
    IF EXISTS (SELECT FROM pg_roles WHERE rolname = wanted AND oid <> 10 AND rolname IS DISTINCT FROM heir) THEN
        RAISE 'nothing was changed: there is another role %; choose a new name', wanted;
    END IF;
    IF heir IS NULL THEN
        heir := left(wanted, 50) || '_next';
        -- Test runners create databases, and no policy has hidden rows from the superuser.
        EXECUTE format('CREATE ROLE %I CREATEDB BYPASSRLS', heir);
        EXECUTE format('COMMENT ON ROLE %I IS %L', heir, mark);
        -- ALTER ROLE would need other quotes for each kind of setting.
        INSERT INTO pg_db_role_setting
        SELECT setdatabase, quote_ident(heir)::regrole, setconfig FROM pg_db_role_setting WHERE setrole = 10;
    END IF;

    EXECUTE format('GRANT ALL ON DATABASE %I TO %I', current_database(), heir);
    FOR statement IN
        SELECT format('ALTER DATABASE %I OWNER TO %I', datname, heir)
        FROM pg_database WHERE datname = current_database() AND datdba = 10
        UNION ALL
        SELECT format('ALTER %s %s OWNER TO %I', replace(type, 'statistics object', 'statistics'), identity, heir)
        FROM (
            SELECT tableoid, oid, nspowner FROM pg_namespace
            UNION ALL SELECT tableoid, oid, relowner FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
            UNION ALL SELECT tableoid, oid, proowner FROM pg_proc
                -- An event trigger also runs in a superuser's session. A pooler's query for passwords needs its owner.
                WHERE prorettype <> 'event_trigger'::regtype
                AND CASE WHEN prosecdef THEN pg_get_functiondef(oid) !~* 'pg_(authid|shadow)' ELSE true END
            UNION ALL SELECT tableoid, oid, typowner FROM pg_type
            UNION ALL SELECT tableoid, oid, collowner FROM pg_collation
            UNION ALL SELECT tableoid, oid, oprowner FROM pg_operator
            UNION ALL SELECT tableoid, oid, cfgowner FROM pg_ts_config
            UNION ALL SELECT tableoid, oid, dictowner FROM pg_ts_dict
            UNION ALL SELECT tableoid, oid, stxowner FROM pg_statistic_ext
            UNION ALL SELECT 'pg_largeobject'::regclass::oid, oid, lomowner FROM pg_largeobject_metadata
        ) AS object (catalog, oid, owner), pg_identify_object(catalog, object.oid, 0)
        WHERE owner = 10 AND (object.oid >= 16384 OR identity = 'public' OR type = 'large object')
            AND coalesce(schema, identity) !~ own_schemas
            -- Members of extensions stay. Parts of another object, such as the sequence of a column, follow it.
            AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = catalog AND objid = object.oid AND objsubid = 0
                AND (deptype IN ('e', 'i') OR deptype = 'a' AND type = 'sequence'))
        UNION ALL
        -- A superuser needed no right to the objects of ordinary roles, or for SET ROLE.
        SELECT format('GRANT %I TO %I', rolname, heir)
        FROM pg_roles AS other
        WHERE rolname <> heir AND rolname !~ '^(pg|haop)_'
            AND (NOT rolcanlogin OR oid IN (
                SELECT relowner FROM pg_class UNION SELECT nspowner FROM pg_namespace UNION SELECT proowner FROM pg_proc
                UNION SELECT datdba FROM pg_database WHERE datname = current_database()
                UNION SELECT roleid FROM pg_auth_members WHERE member = 10))
            AND NOT EXISTS (SELECT FROM pg_roles AS mighty WHERE pg_has_role(other.oid, mighty.oid, 'MEMBER')
                AND (mighty.rolsuper OR mighty.rolname = heir OR mighty.rolname ~ '^pg_.*_server_'))
        UNION ALL
        -- Members of the former owner keep their rights to its objects.
        SELECT format('GRANT %I TO %s', heir, member::regrole) FROM pg_auth_members WHERE roleid = 10
        UNION ALL
        -- PUBLIC does not get back a default right that was revoked.
        SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %I REVOKE ALL ON %s FROM PUBLIC', heir,
            CASE defaclobjtype WHEN 'f' THEN 'FUNCTIONS' ELSE 'TYPES' END)
        FROM pg_default_acl
        WHERE defaclrole = 10 AND defaclnamespace = 0 AND defaclobjtype IN ('f', 'T')
            AND NOT EXISTS (SELECT FROM aclexplode(defaclacl) WHERE grantee = 0)
        UNION ALL
        -- Other roles keep their rights to the objects that the application will create.
        SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %I %s GRANT %s ON %s TO %s %s', heir,
            'IN SCHEMA ' || nullif(defaclnamespace, 0)::regnamespace, privilege_type,
            CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
                WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END,
            coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END)
        FROM pg_default_acl, aclexplode(defaclacl)
        WHERE defaclrole = 10 AND grantee <> 10
    LOOP
        EXECUTE statement;
    END LOOP;

    -- Objects of other superusers, and private tables of extensions. A right to them might lead back to a superuser's.
    SELECT string_agg(relation.oid::regclass::text, ', ') INTO unusable
    FROM pg_class AS relation JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE nspname !~ own_schemas AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND NOT (
        has_schema_privilege(heir, relnamespace, 'USAGE') AND CASE
            WHEN EXISTS (SELECT FROM pg_depend WHERE classid = relation.tableoid AND objid = relation.oid AND deptype = 'e')
            THEN relkind NOT IN ('r', 'p') OR has_table_privilege(heir, relation.oid, 'SELECT')
            ELSE pg_has_role(heir, relowner, 'USAGE') END);
    IF unusable IS NOT NULL THEN
        RAISE 'nothing was changed: an ordinary role could not use %', unusable
        USING HINT = format('Unless they belong to an extension, give them and their schemas to %I.', bootstrap.rolname);
    END IF;

    IF heir <> wanted AND NOT current_setting('haop.more')::boolean THEN
        IF bootstrap.rolname = wanted THEN
            EXECUTE format('ALTER ROLE %I PASSWORD NULL', wanted);
            EXECUTE format('ALTER ROLE %I RENAME TO %I', wanted, left(wanted, 50) || '_bootstrap');
        END IF;
        EXECUTE format('ALTER ROLE %I RENAME TO %I', heir, wanted);
        EXECUTE format('ALTER ROLE %I LOGIN PASSWORD %L', wanted, bootstrap.rolpassword);
        IF bootstrap.rolvaliduntil IS NOT NULL THEN
            EXECUTE format('ALTER ROLE %I VALID UNTIL %L', wanted, bootstrap.rolvaliduntil);
        END IF;
    END IF;
END
$$;

\if :more
\echo the database :DBNAME is prepared
\else
-- These sessions would go on as the superuser, and create tables that the new role cannot use.
SELECT count(pg_terminate_backend(pid)) AS ended
FROM pg_stat_activity
WHERE usesysid = 10 AND usename = left(:'role', 50) || '_bootstrap' AND backend_type = 'client backend' \gset
\echo the ordinary role :role owns the objects of the database :DBNAME; sessions ended: :ended
\endif
