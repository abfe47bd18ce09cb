-- Which files outside of WAL may the objects of this database read? One row for each path, with an object that names
-- it. Some paths are guesses, which do not exist. PostgreSQL 15 and newer; needs a superuser.
WITH folders AS (
    SELECT max(setting) FILTER (WHERE name = 'SHAREDIR') AS share, max(setting) FILTER (WHERE name = 'PKGLIBDIR') AS lib
    FROM pg_config()
), options (object, options) AS (
    SELECT 'foreign table ' || ftrelid::regclass, ftoptions FROM pg_foreign_table
    UNION ALL
    SELECT 'foreign server ' || srvname, srvoptions FROM pg_foreign_server
    UNION ALL
    SELECT 'foreign server ' || srvname, umoptions FROM pg_user_mappings
), files (path, object) AS (
    SELECT option_value, object
    FROM options, pg_options_to_table(options)
    WHERE option_name IN ('filename', 'passfile', 'sslcert', 'sslkey', 'sslrootcert', 'sslcrl')
    UNION ALL
    SELECT coalesce(found[1], found[2]), 'subscription ' || subname
    FROM pg_subscription,
        regexp_matches(subconninfo, '(?:^|[ ?&])(?:passfile|ssl(?:cert|key|rootcert|crl)) *= *(?:''([^'']*)''|([^ &]+))', 'g') AS found
    WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
    UNION ALL
    SELECT format('%s/tsearch_data/%s.%s', share, lower(found[2]), suffix), 'text search dictionary ' || dictname
    FROM folders, pg_ts_dict, regexp_matches(dictinitoption, '(\w+) = ''?(\w+)', 'g') AS found
    JOIN (VALUES ('dictfile', 'dict'), ('dictfile', 'ths'), ('afffile', 'affix'), ('stopwords', 'stop'),
        ('synonyms', 'syn'), ('rules', 'rules')) AS kinds (option, suffix) ON option = found[1]
    WHERE pg_ts_dict.oid >= 16384  -- not those of initdb
    UNION ALL
    SELECT CASE WHEN probin LIKE '/%' THEN probin ELSE lib || '/' || replace(probin, '$libdir/', '') END || suffix,
        coalesce('extension ' || extname, 'function ' || proname)
    FROM folders, unnest(ARRAY['', '.so']) AS suffix, pg_proc
    LEFT JOIN pg_depend ON classid = 'pg_proc'::regclass AND objid = pg_proc.oid AND deptype = 'e'
    LEFT JOIN pg_extension ON pg_extension.oid = refobjid
    WHERE probin <> '' AND pg_proc.oid >= 16384
)
SELECT path, min(object) FROM files GROUP BY path ORDER BY path
