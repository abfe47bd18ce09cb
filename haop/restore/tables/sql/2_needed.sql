-- Finds the dependencies of the requested objects, and which to restore. The table "fingerprints" is definitions.sql.
\set live `cat :'folder'/live`
CREATE TEMP TABLE live AS
SELECT split_part(each, ',', 1) AS name, split_part(each, ',', 2) AS definition,
    nullif(split_part(each, ',', 3), '')::oid AS file, nullif(split_part(each, ',', 4), '')::numeric AS position
FROM regexp_split_to_table(:'live', '\s+') AS each;
ANALYZE live, fingerprints;

-- A sequence that was set back would repeat numbers. The WAL, and so the copy, is up to 32 numbers ahead of a server.
CREATE TEMP TABLE differing AS
SELECT pg_temp.key(classid, objid) AS key, bool_and(live.name IS NULL) AS gone
FROM fingerprints AS past LEFT JOIN live USING (name) LEFT JOIN pg_sequence ON seqrelid = objid AND past.file IS NOT NULL
GROUP BY classid, objid HAVING bool_or(live.definition IS DISTINCT FROM past.definition OR coalesce(
    (past.position - live.position) / seqincrement > CASE live.file WHEN past.file THEN 32 + seqcache ELSE 0 END,
    live.file <> past.file
))
UNION ALL
SELECT pg_temp.key(tableoid, oid), true FROM pg_extension WHERE NOT :'wish'::jsonb -> 'extensions' ? extname;
CREATE INDEX ON differing (key);

-- "owns": a partition, an inheritance child or the sequence of a serial column, which are restored whenever their table is.
-- The rows of chunks go into their hypertable instead.
CREATE TEMP TABLE edges AS
WITH owned (owner, key) AS (
    SELECT pg_temp.key(refclassid, refobjid), key FROM pg_depend JOIN objects USING (classid, objid)
    WHERE deptype = 'a' AND refclassid = classid AND (kind = 'SEQUENCE' OR kind = 'TABLE' AND refobjsubid = 0)
    UNION SELECT pg_temp.key(classid, inhparent), key FROM pg_inherits JOIN objects ON objid = inhrelid AND kind = 'TABLE'
    WHERE inhrelid NOT IN (TABLE chunks)
)
SELECT owner AS needer, key AS needed, 'owns' AS how FROM owned
UNION
SELECT needer.whole, needed.whole, 'uses' FROM pg_depend
JOIN parts AS needer ON needer.part = pg_temp.key(classid, objid)
JOIN parts AS needed ON needed.part = pg_temp.key(refclassid, refobjid)
WHERE deptype = 'n' AND needer.whole <> needed.whole
    AND (needer.whole >> 32 <> 'pg_extension'::regclass::bigint OR classid = 'pg_extension'::regclass)
    AND NOT (classid = 'pg_class'::regclass AND refclassid = classid
        AND EXISTS (SELECT FROM pg_inherits WHERE (inhrelid, inhparent) = (objid, refobjid)));
CREATE INDEX ON edges (needer);
CREATE INDEX ON edges (needed);
ANALYZE edges, differing, wanted;

-- PostgreSQL does not record the dependencies of a function body. These are the objects that the body names.
CREATE FUNCTION pg_temp.named_by(routine bigint) RETURNS SETOF bigint STABLE LANGUAGE sql AS $body$
    SELECT DISTINCT whole FROM objects AS caller
    JOIN pg_proc ON (pg_proc.tableoid, pg_proc.oid) = (caller.classid, caller.objid)
    CROSS JOIN regexp_matches(prosrc, '(?:"((?:[^"]|"")+)"|([[:alpha:]_][\w$]*))\s*(\()?', 'g') AS word
    JOIN objects ON objects.name = coalesce(replace(word[1], '""', '"'), lower(word[2]))::name
    JOIN parts ON part = objects.key
    WHERE caller.key = routine AND whole <> routine
        AND (objects.kind IN ('TABLE', 'VIEW', 'SEQUENCE', 'TYPE') OR objects.kind = 'ROUTINE' AND word[3] IS NOT NULL)
        AND (objects.home IN (caller.home, 'public') OR strpos(lower(concat(prosrc, proconfig)), lower(objects.home)) > 0)
$body$;

-- An object that depends on a changed object counts as changed. A referenced table is not copied merely for a default.
CREATE TEMP TABLE unusable AS
WITH RECURSIVE restored (key) AS (
    SELECT key FROM wanted WHERE kind IN ('TABLE', 'VIEW', 'MATERIALIZED VIEW')
    UNION SELECT needed FROM restored JOIN edges ON needer = key AND how = 'owns'
), up (key) AS (
    SELECT key FROM restored UNION SELECT key FROM differing
    UNION SELECT needer FROM up JOIN edges ON needed = up.key AND how = 'uses' JOIN objects ON objects.key = needer
    WHERE kind <> 'TABLE' OR needed >> 32 = 'pg_type'::regclass::bigint
)
SELECT key FROM up;
CREATE INDEX ON unusable (key);

CREATE TEMP TABLE reached AS
WITH RECURSIVE down (key, comes, named) AS (
    SELECT key, EXISTS (SELECT FROM unusable WHERE key = wanted.key), false FROM wanted
    UNION
    SELECT needed, CASE how
        WHEN 'owns' THEN comes
        WHEN 'uses' THEN comes AND EXISTS (SELECT FROM unusable WHERE key = needed)
        ELSE EXISTS (SELECT FROM differing WHERE key = needed AND gone)
    END, how = 'names'
    FROM down, LATERAL (
        SELECT needed, how FROM edges WHERE needer = down.key UNION ALL SELECT pg_temp.named_by(down.key), 'names'
    ) AS next
    WHERE comes OR down.key >> 32 <> 'pg_class'::regclass::bigint
)
SELECT key, bool_or(comes) AS comes, bool_or(named) AS named FROM down GROUP BY key;

CREATE TEMP TABLE coming AS
SELECT objects.*, whole, named, NULL::name AS schema FROM reached JOIN parts ON whole = reached.key JOIN objects ON objects.key = part
WHERE comes AND whole >> 32 <> 'pg_extension'::regclass::bigint AND kind IS DISTINCT FROM 'FOREIGN TABLE';
ANALYZE reached, coming;
CREATE TEMP VIEW relations AS SELECT objid AS oid FROM coming WHERE classid = 'pg_class'::regclass;

-- Each restored table, with all tables whose rows SELECT on it gives.
CREATE TEMP TABLE families AS
WITH RECURSIVE down (key, head, member) AS (
    SELECT key, objid, objid FROM coming WHERE kind = 'TABLE'
    UNION SELECT key, head, inhrelid FROM down JOIN pg_inherits ON inhparent = member AND NOT inhdetachpending
    JOIN pg_class ON oid = inhrelid AND relpersistence <> 't'
)
TABLE down;
CREATE INDEX ON families (member);
ANALYZE families;

CREATE TEMP TABLE reused AS
SELECT classid, objid, home, type || ' ' || identity AS description
FROM reached JOIN objects USING (key), pg_identify_object(classid, objid, 0)
WHERE NOT comes AND key IN (SELECT key FROM wanted UNION SELECT needed FROM edges JOIN coming ON key = needer);
