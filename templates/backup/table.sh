# --- Tables of a restored copy, for haop to load into the cluster.

# The SQL is haop/restore/tables/sql: it moves the selected objects into schemas whose names begin with NEW, creates a
# role NEW that can only read, and writes two files. Prints a line with the manifest; a line with the sizes in bytes of the
# pre-data and post-data sections; both texts; the rows of each table, which end with a line "\."; and likewise their counts.
table() {  # DATABASE NEW WISH SQL FINGERPRINT...
    owner=$2
    PGOPTIONS="$PGOPTIONS -c timescaledb.disable_load=on"  # it would miss its tables while they are moved
    options=$PGOPTIONS
    if [ "$login_triggers" ]; then options="$options -c event_triggers=off"; fi  # a login trigger could run
    (PGOPTIONS=$options roll_back_prepared)
    # A login compares the bytes of the name, so they must not be converted here.
    (PGOPTIONS="$PGOPTIONS -c client_encoding=SQL_ASCII" maintain_copy -v name="$1" >/dev/null) <<'SQL'
SELECT set_config('haop.database', :'name', false);
DO $$ BEGIN
    UPDATE pg_database SET datallowconn = true, datconnlimit = -1
        WHERE datname = current_setting('haop.database') AND datconnlimit <> -2;  -- half dropped
    IF NOT FOUND THEN
        RAISE 'there was no database % then; databases: %', quote_ident(current_setting('haop.database')),
            array_to_string(ARRAY(SELECT datname FROM pg_database WHERE NOT datistemplate ORDER BY 1 LIMIT 20), ', ');
    END IF;
END $$;
SQL
    export PGDATABASE="$1"  # an option would take a name with "=" for a connection string
    wish=$3
    with_checks "$4" >"$private/prepare.sql"
    shift 4
    printf '%s\n' "$@" >"$private/live"
    (PGOPTIONS=$options psql_in_copy -v new="$owner" -v wish="$wish" -v folder="$private" -f "$private/prepare.sql" >/dev/null)
    dump pre-data &
    dump post-data
    wait "$!"
    cat "$private/manifest"
    printf '%s %s\n' "$(wc -c <"$private/pre-data")" "$(wc -c <"$private/post-data")"
    cat "$private/pre-data" "$private/post-data"
    as_owner -f "$private/rows.sql"
}

# These transactions had not committed at the target, and would hold their locks forever.
roll_back_prepared() {
    maintain_copy <<'SQL' >"$private/databases"
SELECT regexp_replace(encode(textsend(datname::text), 'hex'), '..', '%\&', 'g')
    FROM pg_database WHERE datallowconn AND datname IN (SELECT database FROM pg_prepared_xacts)
SQL
    while read -r address; do
        psql_in_copy -d "postgresql:///$address" <<'SQL'
SELECT format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts WHERE database = current_database() \gexec
SQL
    done <"$private/databases"
}

dump() {  # a section, into a file of its name: without the two commands of psql, which haop cannot run
    "${bin}pg_dump" --host "$private" --username "$owner" --no-password --schema "$owner*" --section "$1" --no-owner --no-acl \
        --no-publications --no-subscriptions --no-security-labels --no-tablespaces --encoding UTF8 >"$private/$1.dump"
    awk '!key && $1 == "\\restrict" { key = $2; next } key && $0 == "\\unrestrict " key { next } { print }' \
        "$private/$1.dump" >"$private/$1"
}
