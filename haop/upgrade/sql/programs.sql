-- Which extensions do these programs have, and which version of each collation? For an empty, temporary cluster.
-- haop.collations is a JSON array of pairs of provider and locale, in hexadecimal digits.
CREATE FUNCTION pg_temp.version_of(provider text, locale text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    result text;
BEGIN
    EXECUTE format('CREATE COLLATION pg_temp.tried (provider = %s, locale = %L)',
        CASE provider WHEN 'c' THEN 'libc' ELSE 'icu' END, locale);
    SELECT collversion INTO result FROM pg_collation WHERE collnamespace = pg_my_temp_schema();
    RAISE SQLSTATE 'HAOP0';  -- undoes the creation
EXCEPTION
    WHEN SQLSTATE 'HAOP0' THEN RETURN result;
    WHEN OTHERS THEN RETURN 'missing';
END $$;
SELECT jsonb_build_object(
    'build', (SELECT jsonb_build_array(current_setting('server_version_num')::int, version(), setting)
        FROM pg_config WHERE name = 'BINDIR'),
    'extensions', (SELECT jsonb_object_agg(name, default_version) FROM pg_available_extensions),
    'collations', ARRAY(SELECT pg_temp.version_of(pair ->> 0, pair ->> 1)
        FROM jsonb_array_elements(convert_from(decode(current_setting('haop.collations'), 'hex'), 'UTF8')::jsonb) AS pair))
