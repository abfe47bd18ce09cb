-- Which collations of the C library or of ICU does this database use, in which version were its indexes built, which
-- version has this server, and what depends on their order? 100 is the database's default collation.
WITH used AS (
    SELECT 100::oid AS id, datlocprovider::text AS provider, datcollversion AS recorded,
        pg_database_collation_actual_version(oid) AS actual,
        CASE datlocprovider WHEN 'c' THEN datcollate
            ELSE coalesce(to_jsonb(db) ->> 'datlocale', to_jsonb(db) ->> 'daticulocale') END AS locale
    FROM pg_database AS db WHERE datname = current_database()
    UNION ALL
    SELECT oid, collprovider::text, collversion, pg_collation_actual_version(oid),
        CASE collprovider WHEN 'c' THEN collcollate
            ELSE coalesce(to_jsonb(coll) ->> 'colllocale', to_jsonb(coll) ->> 'colliculocale') END
    FROM pg_collation AS coll
    WHERE collprovider <> 'd' AND oid IN (
        SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass
        -- pg_depend lacks the pinned ones, such as "unicode". The attributes of indexes are among these.
        UNION SELECT attcollation FROM pg_attribute WHERE attrelid >= 16384 AND NOT attisdropped
        UNION SELECT unnest(partcollation) FROM pg_partitioned_table)
)
SELECT id, provider, locale, recorded, actual,
    ARRAY(SELECT format('%s.%I', relnamespace::regnamespace, relname)
        FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
        WHERE indexrelid >= 16384 AND relkind = 'i' AND relpersistence <> 't' AND indisready AND indrelid NOT IN (
{hypertables}
        ) AND (
            id = ANY (indcollation)
            OR concat(indexprs, indpred) ~ (':inputcollid ' || id || '\M')
            -- These keys compare text, but have no collation themselves.
            OR EXISTS (SELECT FROM pg_opclass WHERE oid = ANY (indclass) AND opcmethod = 403  -- btree
                AND (opcintype = 'record'::regtype OR opcintype = 'jsonb'::regtype AND id = 100))
            OR EXISTS (SELECT FROM pg_attribute JOIN pg_range ON atttypid IN (rngtypid, rngmultitypid)
                WHERE attrelid = indrelid AND attnum = ANY (indkey) AND rngcollation = id))
        ORDER BY NOT (indisunique OR indisexclusion), 1),  -- first those that would let duplicates in
    ARRAY(SELECT partrelid::regclass::text FROM pg_partitioned_table
        WHERE partstrat = 'r' AND id = ANY (partcollation) ORDER BY 1)
FROM used WHERE provider IN ('c', 'i') AND locale NOT IN ('C', 'POSIX') ORDER BY id
