-- Which collations of the C library or of ICU does this database use, in which version, and which indexes sort by them?
WITH used AS (
    SELECT 100::oid AS id, datlocprovider::text AS provider, pg_database_collation_actual_version(oid) AS version,
        CASE datlocprovider WHEN 'c' THEN datcollate
            ELSE coalesce(to_jsonb(db) ->> 'datlocale', to_jsonb(db) ->> 'daticulocale') END AS locale
    FROM pg_database AS db WHERE datname = current_database()
    UNION ALL
    SELECT oid, collprovider::text, pg_collation_actual_version(oid),
        CASE collprovider WHEN 'c' THEN collcollate
            ELSE coalesce(to_jsonb(coll) ->> 'colllocale', to_jsonb(coll) ->> 'colliculocale') END
    FROM pg_collation AS coll
    WHERE collprovider <> 'd' AND oid IN (SELECT attcollation FROM pg_attribute WHERE attrelid >= 16384 AND NOT attisdropped)
)
SELECT provider, locale, version,
    ARRAY(SELECT indexrelid::regclass::text FROM pg_index WHERE indexrelid >= 16384 AND id = ANY (indcollation) ORDER BY 1)
FROM used WHERE provider IN ('c', 'i') AND locale NOT IN ('C', 'POSIX')
