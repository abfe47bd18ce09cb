-- Creates some of the large objects of the schema {schema}, unless they exist. Each one takes a lock.
BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;
{settings}
DO {quote}
DECLARE
    object record;
    granted record;
BEGIN
    -- The schema is dropped with the last objects, and any other role may have taken its name.
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE oid = {schema_oid} AND nspname = '{schema}') THEN
        RETURN;
    END IF;
    FOR object IN
        SELECT * FROM {schema}.objects
        WHERE id BETWEEN {first} AND {last} AND NOT EXISTS (SELECT FROM pg_largeobject_metadata WHERE oid = id)
    LOOP
        PERFORM lo_create(object.id);
        PERFORM lo_put(id, place, data) FROM {schema}.pages WHERE id = object.id;
        EXECUTE format('ALTER LARGE OBJECT %s OWNER TO %I', object.id,
            coalesce((SELECT rolname FROM pg_roles WHERE rolname = object.owner), {owner}));
        EXECUTE format('COMMENT ON LARGE OBJECT %s IS %L', object.id, object.comment);
        FOR granted IN
            SELECT * FROM jsonb_to_recordset(object.grants) AS grants (privilege text, grantee name, is_grantable boolean)
            WHERE grantee IS NULL OR grantee IN (SELECT rolname FROM pg_roles)
        LOOP
            EXECUTE format('GRANT %s ON LARGE OBJECT %s TO %s %s', granted.privilege, object.id,
                coalesce(quote_ident(granted.grantee), 'PUBLIC'), CASE WHEN granted.is_grantable THEN 'WITH GRANT OPTION' END);
        END LOOP;
    END LOOP;
    IF {is_last} THEN
        DROP TABLE {schema}.objects, {schema}.pages;
        DROP SCHEMA {schema};
    END IF;
END {quote};
COMMIT;
