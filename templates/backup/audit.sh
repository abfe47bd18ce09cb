# --- The check of a restored copy, for the restore test and the drill. It changes the copy, which is deleted afterwards.

# Prints "whole" or "damaged", and the rows of the query. Each step that begins with "damage: " names a table or an index.
# Fails if a check could not run, and no other has found damage.
audit() {  # DATABASE QUERY
    options=$PGOPTIONS
    PGOPTIONS="$PGOPTIONS -c zero_damaged_pages=off -c ignore_checksum_failure=off ${login_triggers:+-c event_triggers=off}"
    PGOPTIONS="$PGOPTIONS -c log_error_verbosity=verbose -c log_min_messages=warning -c lc_messages=C"  # see shows_damage
    roll_back_prepared  # the query would wait for their locks
    query_as_reader "$@" >"$private/rows"
    maintain_copy -c "UPDATE pg_database SET datallowconn = true WHERE NOT datallowconn AND datname <> 'template0'"
    roll_back_prepared  # also in those databases
    maintain_copy <<'SQL' >"$private/databases"
SELECT regexp_replace(encode(textsend(datname::text), 'hex'), '..', '%\&', 'g')
    FROM pg_database WHERE datallowconn AND datconnlimit <> -2  -- half dropped
SQL
    verdict=whole unchecked=''
    if finds_damage "${bin}pg_amcheck" --host "$private" --username "$superuser" --no-password --all --install-missing; then
        progress "damage: pg_amcheck rejects $(awk -F '"' 'NR == 1 { name = $1 $2 } END { print name ? name : "the copy" }' "$private/checked" | tr -c '\n -~' '?')"
        verdict=damaged
    fi
    read_values_sql >"$private/values.sql"
    while read -r address; do
        if finds_damage psql_in_copy -d "postgresql:///$address" <"$private/values.sql"; then
            unreadable=$(sed -n 's/^table //p' "$private/checked" | tail -n 1)
            progress "damage: ${unreadable:-a database} cannot be read"
            verdict=damaged
        fi
    done <"$private/databases"
    if [ "$verdict" = whole ] && [ "$unchecked" ]; then refuse "the copy could not be checked: $unchecked"; fi
    echo "$verdict"
    cat "$private/rows"
}

finds_damage() {  # a command, whose output goes to the file "checked". Sets unchecked if it fails for another reason
    logged=$(wc -l <"$private/log")
    if "$@" >"$private/checked" 2>"$private/why"; then return 1; fi
    cat "$private/why" >&2
    if shows_damage || { sleep 1 && shows_damage; }; then return 0; fi  # a client notices a crash before the server logs it
    unchecked=${unchecked:-$(error_of "$(cat "$private/checked" "$private/why")" | tr -c '\n -~' '?')}
    return 1
}

# pg_amcheck has one exit code for corruption and for a failed query, so the SQLSTATE in the server's log decides: corruption,
# an invalid value, or a missing data file. A crash counts too, but not signal 9 (no memory), nor signal 6 alone (a full disk).
shows_damage() {
    grep -q '^heap table .*", block [0-9]' "$private/checked" || tail -n "+$((logged + 1))" "$private/log" |
        grep -qE '(ERROR|FATAL|PANIC):  (XX...:|22...:|58P01: could not (open file|access status))|terminated by signal (4|7|8|11):|stack smashing|(free|malloc)[(][)]: '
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

# For the offsite drill: prints the following lines, and then the verdict of `audit`.
#
#   token TOKEN                  the commit of a drill
#   relation DATABASE TABLE      by their OIDs; with the table 0, the database itself
drill() {
    (
        PGOPTIONS="$PGOPTIONS ${login_triggers:+-c event_triggers=off}"
        if [ "$(maintain_copy -c "SELECT to_regclass('public.offsite_drill')")" ]; then
            maintain_copy -c "SELECT 'token ' || token FROM public.offsite_drill WHERE token ~ '^[0-9a-f]+\$'"
        fi
        maintain_copy -F ' ' <<'SQL' >"$private/databases"
SELECT oid, datallowconn, regexp_replace(encode(textsend(datname::text), 'hex'), '..', '%\&', 'g') FROM pg_database WHERE datconnlimit <> -2
SQL
        while read -r oid allows address; do
            if [ "$allows" = t ]; then  # a database that cannot be opened is not listed
                psql_in_copy -d "postgresql:///$address" </dev/null \
                    -c "SELECT 'relation $oid ' || oid FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p', 'm') AND oid >= 16384" || continue
            fi
            echo "relation $oid 0"
        done <"$private/databases"
    )
    audit "$(maintain_copy -c 'SELECT current_database()')" 'SELECT 1'
}
