-- Whether the schemas of an interrupted restore must stay: an undo has run there, and has stored the rows that it
-- overwrote, or an object in another schema depends on one of theirs. PostgreSQL 15 and newer; it locks no table.
SELECT EXISTS (
    SELECT FROM pg_class JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE nspname = ANY (%(schemas)s) AND relname ~ '^undone(_[0-9]+)?$'
) OR EXISTS (
    SELECT FROM pg_depend
    WHERE deptype = 'n' AND refobjid >= 16384 AND CASE WHEN (pg_identify_object(refclassid, refobjid, 0)).schema = ANY (%(schemas)s)
        THEN coalesce((pg_identify_object(classid, objid, 0)).schema,
            (pg_identify_object_as_address(classid, objid, 0)).object_names[1]) <> ALL (%(schemas)s) END
)
