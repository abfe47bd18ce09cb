-- A checksum of the definitions in these schemas, without owners and privileges. PostgreSQL 15 and newer.
WITH RECURSIVE inside (classid, objid) AS (
    SELECT tableoid, oid FROM pg_namespace WHERE nspname = ANY (string_to_array('{schemas}', ' '))
    UNION SELECT d.classid, d.objid FROM inside JOIN pg_depend AS d ON (refclassid, refobjid) = (inside.classid, inside.objid)
)
SELECT encode(sha256(textsend(string_agg(line, ' ' ORDER BY line COLLATE "C"))), 'hex')
FROM inside JOIN pg_depend USING (classid, objid), concat(
    pg_depend, pg_identify_object(classid, objid, objsubid),
    (SELECT to_jsonb(pg_proc) - 'proowner' - 'proacl' FROM pg_proc WHERE (tableoid, oid) = (classid, objid)),
    (SELECT typdefaultbin FROM pg_type WHERE (tableoid, oid) = (classid, objid)),
    (SELECT ev_action FROM pg_rewrite WHERE (tableoid, oid) = (classid, objid))
) AS line
