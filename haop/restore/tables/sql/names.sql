-- The names that are taken in these schemas, with the argument types of functions and operators. PostgreSQL 15 and newer.
WITH taken (space, namespace, name, types) AS (
    SELECT 'TABLE', relnamespace, relname, NULL::oid[] FROM pg_class
    UNION ALL SELECT 'TABLE', typnamespace, typname, NULL FROM pg_type
    UNION ALL SELECT 'ROUTINE', pronamespace, proname, proargtypes::oid[] FROM pg_proc
    UNION ALL SELECT 'OPERATOR', oprnamespace, oprname, ARRAY[oprleft, oprright] FROM pg_operator
    UNION ALL SELECT 'COLLATION', collnamespace, collname, NULL FROM pg_collation
    UNION ALL SELECT 'STATISTICS', stxnamespace, stxname, NULL FROM pg_statistic_ext
    UNION ALL SELECT 'TEXT SEARCH CONFIGURATION', cfgnamespace, cfgname, NULL FROM pg_ts_config
    UNION ALL SELECT 'TEXT SEARCH DICTIONARY', dictnamespace, dictname, NULL FROM pg_ts_dict
)
SELECT space, nspname, name, (
    SELECT coalesce(json_agg(json_build_array(schema.nspname, plain.typname, plain.oid <> type) ORDER BY place), '[]')
    FROM unnest(types) WITH ORDINALITY AS list (type, place) JOIN pg_type AS given ON given.oid = type
    JOIN pg_type AS plain ON plain.oid = coalesce((SELECT oid FROM pg_type WHERE oid = given.typelem AND typarray = type), type)
    JOIN pg_namespace AS schema ON schema.oid = plain.typnamespace
) AS arguments
FROM taken JOIN pg_namespace ON oid = namespace WHERE nspname = ANY (%(schemas)s)
