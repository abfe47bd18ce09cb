-- Each column with the sequences that it owns, or that its default uses. PostgreSQL 15 and newer.
SELECT refobjid AS relation, refobjsubid AS number, objid AS sequence FROM pg_depend JOIN pg_sequence ON seqrelid = objid
WHERE (classid, refclassid) = ('pg_class'::regclass, 'pg_class'::regclass)
UNION SELECT adrelid, adnum, refobjid FROM pg_attrdef JOIN pg_depend ON (classid, objid) = (pg_attrdef.tableoid, pg_attrdef.oid)
JOIN pg_sequence ON (refclassid, refobjid) = ('pg_class'::regclass, seqrelid)
