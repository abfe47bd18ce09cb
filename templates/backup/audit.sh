# --- The check of a restored copy, for the restore test and the drill. It changes the copy, which is deleted afterwards.

# Prints "whole" or "damaged", and the rows of the query. Each step that begins with "damage: " names a table or an index.
audit() {  # DATABASE QUERY
    options=$PGOPTIONS
    PGOPTIONS="$PGOPTIONS -c zero_damaged_pages=off -c ignore_checksum_failure=off ${login_triggers:+-c event_triggers=off}"
    query_as_reader "$@" >"$private/rows"
    maintain_copy -c "UPDATE pg_database SET datallowconn = true WHERE NOT datallowconn AND datname <> 'template0'"
    roll_back_prepared
    maintain_copy <<'SQL' >"$private/databases"
SELECT regexp_replace(encode(textsend(datname::text), 'hex'), '..', '%\&', 'g')
    FROM pg_database WHERE datallowconn AND datconnlimit <> -2  -- half dropped
SQL
    verdict=whole
    if ! "${bin}pg_amcheck" --host "$private" --username postgres --no-password --all --install-missing >"$private/checked"; then
        progress "damage: pg_amcheck rejects $(awk -F '"' 'NR == 1 { name = $1 $2 } END { print name ? name : "the copy" }' "$private/checked" | tr -c '\n -~' '?')"
        verdict=damaged
    fi
    while read -r address; do
        if ! read_tables "postgresql:///$address" >"$private/read"; then
            unreadable=$(sed -n 's/^table //p' "$private/read" | tail -n 1)
            progress "damage: ${unreadable:-a database} cannot be read"
            verdict=damaged
        fi
    done <"$private/databases"
    echo "$verdict"
    cat "$private/rows"
}

query_as_reader() {  # DATABASE QUERY
    owner=haop_reader_$$  # not the superuser: see table
    export PGDATABASE="$1"  # an option would take a name with "=" for a connection string
    psql_in_copy -v reader="$owner" >&2 <<'SQL'
CREATE ROLE :"reader" LOGIN;
GRANT pg_read_all_data TO :"reader";
SELECT format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), :'reader') \gexec
SQL
    (PGOPTIONS=$options as_owner -c "$2")
}

# pg_amcheck checks pages and rows, but neither decompresses nor decodes a value. Prints each table's name before reading it.
read_tables() {  # a database's address
    psql_in_copy -d "$1" <<'SQL'
SET client_encoding = SQL_ASCII;  -- a name need not be valid text
SET jit = off;
-- The planner would run the users' functions in constraints, indexes and statistics.
SET constraint_exclusion = off;
UPDATE pg_class SET relhasindex = false WHERE relhasindex AND relkind IN ('r', 'm') AND oid >= 16384;
DELETE FROM pg_statistic_ext;
-- Only built-in types are decoded, and not bytea, whose text may exceed 1 GB. Comparing a value decompresses it.
SELECT format('SELECT %L', regexp_replace(format('table %s of %I', oid::regclass, current_database()), '[^ -~]', '?', 'g')),
    format('SELECT count(*)%s FROM ONLY %s', (
        SELECT string_agg(format(CASE WHEN atttypid < 16384 AND atttypid <> 'bytea'::regtype
            THEN ', count(concat(%I))' ELSE ', count(record_image_eq(ROW(%1$I), ROW(%1$I)))' END, attname), '')
        FROM pg_attribute WHERE attrelid = oid AND attlen = -1 AND NOT attisdropped AND attgenerated <> 'v'
    ), oid::regclass)
    FROM pg_class WHERE relkind IN ('r', 'm') AND relispopulated AND relpersistence = 'p' \gexec
SQL
}
