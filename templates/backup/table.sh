# --- Tables of a restored copy, for haop to load into the cluster.

# Indexes, defaults and partitions may call anybody's functions, also while a statement is planned. So the superuser looks at
# catalogs alone: the rest does a role that owns the table, and has the rights of its owner unless that is a superuser.
#
# The table moves to a schema of its own, with its indexes and sequences, so that it fits beside the one of today. What
# refers to others stays behind: foreign keys, triggers, policies, what it is a part of. Prints the number of bytes of what
# creates the table and of what completes it, the names of the columns, both texts, and the rows.
table() {
    owner=$4
    own -d "$1" -v schema="$2" -v name="$3" -v new="$4" >/dev/null <<'SQL'
SELECT set_config('haop.schema', :'schema', false), set_config('haop.name', :'name', false);
DO $$
DECLARE
    wanted text := format('%I.%I', current_setting('haop.schema'), current_setting('haop.name'));
    found pg_class;
BEGIN
    SELECT * INTO found FROM pg_class WHERE oid = to_regclass(wanted);
    IF found.oid IS NULL THEN
        RAISE 'there was no table % then; tables of that schema: %', wanted, (SELECT coalesce(string_agg(name, ', '), 'none')
            FROM (SELECT tablename AS name FROM pg_tables WHERE schemaname = current_setting('haop.schema') ORDER BY 1 LIMIT 20) AS tables);
    ELSIF found.relkind NOT IN ('r', 'p') THEN
        RAISE '% is not a table', wanted;
    ELSIF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = found.oid AND attnum > 0 AND NOT attisdropped) THEN
        RAISE '% has no columns', wanted;
    ELSIF found.relpersistence <> 'p' THEN
        RAISE '% is unlogged: backups do not have its rows', wanted;
    END IF;
END $$;
SELECT format('%I.%I', :'schema', :'name')::regclass::oid AS found \gset
CREATE ROLE :"new" LOGIN;
SELECT format('GRANT %I TO %I', rolname, :'new')
    FROM pg_class JOIN pg_roles ON pg_roles.oid = relowner WHERE pg_class.oid = :found AND NOT rolsuper \gexec
SELECT format('GRANT CONNECT, CREATE ON DATABASE %I TO %I', current_database(), :'new') \gexec
GRANT USAGE ON SCHEMA :"schema" TO :"new";
WITH RECURSIVE parts(oid) AS (
    VALUES (:found::oid) UNION SELECT inhrelid FROM pg_inherits JOIN parts ON inhparent = parts.oid
), family(oid) AS (
    SELECT oid FROM parts UNION SELECT inhparent FROM pg_inherits WHERE inhrelid = :found
    UNION SELECT objid FROM pg_depend JOIN parts ON refobjid = parts.oid
        WHERE classid = 'pg_class'::regclass AND refclassid = classid AND deptype IN ('a', 'i')
)
UPDATE pg_class SET relowner = :'new'::regrole, relacl = NULL FROM family WHERE pg_class.oid = family.oid;
SQL
    as_owner -d "$1" -v schema="$2" -v name="$3" -v new="$4" >/dev/null <<'SQL'
SELECT format('%I.%I', :'schema', :'name')::regclass::oid AS found \gset
SELECT CASE WHEN relispartition THEN format('ALTER TABLE %s DETACH PARTITION %s', inhparent::regclass, inhrelid::regclass)
    ELSE format('ALTER TABLE %s NO INHERIT %s', inhrelid::regclass, inhparent::regclass) END
    FROM pg_inherits JOIN pg_class ON pg_class.oid = inhrelid WHERE inhrelid = :found \gexec
SELECT format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY', :found::regclass) \gexec
SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) FROM pg_constraint
    WHERE conrelid = :found AND contype = 'f' AND conparentid = 0 \gexec
SELECT format('DROP TRIGGER %I ON %s', tgname, tgrelid::regclass) FROM pg_trigger
    WHERE tgrelid = :found AND NOT tgisinternal AND tgparentid = 0 \gexec
SELECT format('DROP POLICY %I ON %s', polname, polrelid::regclass) FROM pg_policy WHERE polrelid = :found \gexec
CREATE SCHEMA :"new";
SELECT format(CASE relkind WHEN 'p' THEN 'CREATE TABLE %2$I.%3$I (LIKE %1$s INCLUDING ALL)'
    ELSE 'ALTER TABLE %1$s SET SCHEMA %2$I' END, oid::regclass, :'new', relname) FROM pg_class WHERE oid = :found \gexec
-- The sequences of a partitioned table, which has not moved.
SELECT format('ALTER SEQUENCE %s OWNED BY NONE', sequence.oid::regclass),
    format('ALTER SEQUENCE %s SET SCHEMA %I', sequence.oid::regclass, :'new'),
    format('ALTER SEQUENCE %1$I.%2$I OWNED BY %1$I.%3$I.%4$I', :'new', sequence.relname, :'name', attname)
    FROM pg_depend JOIN pg_class AS sequence ON sequence.oid = objid AND relkind = 'S'
    JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
    WHERE refobjid = :found AND deptype = 'a' AND pg_depend.classid = 'pg_class'::regclass
    AND EXISTS (SELECT FROM pg_class WHERE oid = :found AND relkind = 'p') \gexec
SQL
    pattern=$(own -d "$1" -v name="$3" -v new="$4" <<'SQL'
SELECT format('"%s"."%s"', replace(:'new', '"', '""'), replace(:'name', '"', '""'))
SQL
    )
    set -- "$@" --host "$private" --username "$4" --no-password --dbname "$1" --table "$pattern" --no-owner --no-acl \
        --no-publications --no-security-labels --no-tablespaces --encoding UTF8
    dump "$private/before" "$@" --section pre-data
    dump "$private/after" "$@" --section data --section post-data --exclude-table-data "$pattern"
    columns=$(own -d "$1" -v found="$pattern" <<'SQL'
SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
    WHERE attrelid = :'found'::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
SQL
    )
    printf '%s %s %s\n' "$(wc -c <"$private/before")" "$(wc -c <"$private/after")" "$(printf '%s' "$columns" | wc -c)"
    printf '%s' "$columns"
    cat "$private/before" "$private/after"
    # A partitioned table stays where it is; of another one its children's rows are not its own.
    origin=$(own -d "$1" -v found="$pattern" -v schema="$2" -v name="$3" <<'SQL'
SELECT coalesce(to_regclass(format('%I.%I', :'schema', :'name'))::text, 'ONLY ' || :'found')
SQL
    )
    PGCLIENTENCODING=UTF8 as_owner -d "$1" -c "COPY (SELECT $columns FROM $origin) TO STDOUT"
}

dump() {  # a file; database, schema, table, new schema; options: without the two commands of psql, which haop cannot run
    file=$1
    shift 5
    "${bin}pg_dump" "$@" >"$file.all"
    awk '!key && $1 == "\\restrict" { key = $2; next } key && $0 == "\\unrestrict " key { next } { print }' "$file.all" >"$file"
}
