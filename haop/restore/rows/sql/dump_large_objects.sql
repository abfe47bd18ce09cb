-- A script for in_copy.sql. It prints those of the wanted large objects that exist, and then their pages.
CREATE TEMP TABLE wanted AS SELECT unnest(ARRAY[{ids}]::oid[]) AS loid;
CREATE SCHEMA haop_objects;
CREATE TABLE haop_objects.found AS
SELECT loid, pg_get_userbyid(lomowner) AS owner, obj_description(loid, 'pg_largeobject') AS comment, (
    SELECT jsonb_agg(jsonb_build_object(
        'privilege', privilege_type, 'grantee', pg_get_userbyid(nullif(grantee, 0)), 'is_grantable', is_grantable))
    FROM aclexplode(lomacl) WHERE grantee <> lomowner
) AS grants
FROM wanted JOIN pg_largeobject_metadata ON oid = loid;
ANALYZE haop_objects.found;
CREATE TEMP TABLE sizes AS SELECT sum(length(data)) AS bytes FROM wanted JOIN pg_largeobject USING (loid);

SELECT $$COPY haop_objects.found TO STDOUT (ENCODING 'SQL_ASCII'); SELECT '\.';
COPY (
    SELECT loid, pageno * (current_setting('block_size')::bigint / 4), data FROM haop_objects.found JOIN pg_largeobject USING (loid)
) TO STDOUT;
SELECT '\.';$$;
