# --- The cluster of the new version.

prepare() {  # method, options of initdb
    if [ "$1" = link ]; then import_programs; fi
    shift
    if [ "$HAOP_CHECKSUMS" ]; then
        set -- "$@" --data-checksums
    elif "${bin}initdb" --help | grep -q -e --no-data-checksums; then
        set -- "$@" --no-data-checksums
    fi
    mkdir "$new"
    own "$new"
    as_postgres "${bin}initdb" -D "$new" -U "$HAOP_SUPERUSER" --auth=reject --no-sync "$@" >/dev/null 2>"$private/why" ||
        fail 'initdb fails with the encoding and the locale of the old cluster' "$private/why"
    isolate "$new"
    start_server "$new" "PostgreSQL $major does not start with the cluster's libraries and limits"
    sql -c "$HAOP_QUERY" >"$private/answer" 2>"$private/why" || fail "PostgreSQL $major cannot be examined" "$private/why"
    stop_server
    sed 's/^/answer /' "$private/answer"
}

by_link() {
    use_old_libraries
    if [ "$in_container" ] && [ "$(find "$old" -maxdepth 0 ! -user postgres)" ]; then chown -Rh postgres:postgres "$old"; fi
    progress 'pg_upgrade --link'
    served=$new also_served=$old
    if as_postgres "${bin}pg_upgrade" --link --no-sync --jobs "$(getconf _NPROCESSORS_ONLN || echo 1)" -U "$HAOP_SUPERUSER" \
        --socketdir "$private" -b "$(readlink "$work/bin")" -d "$old" -D "$new" >"$private/output" 2>&1; then
        served='' also_served=''
        return
    fi
    {
        # What follows the last step that has passed, without references to files that are deleted.
        awk '/(^| )ok *$/ { count = 0; next } { line[count++] = $0 } END { for (n = 0; n < count; n++) print line[n] }' "$private/output" |
            grep -v -E -e '^(Consult the last|the probable cause|Failure, exiting|child process|\*failure|-*$)' -e 'in the file:|pg_upgrade_output' || true
        find "$new/pg_upgrade_output.d" -name '*.txt' -exec head -n 8 {} \;
        find "$new/pg_upgrade_output.d" -name 'pg_upgrade_dump_*.log' -exec grep -h -e 'pg_restore: error' -e 'pg_dump: error' {} + |
            grep -v -e 'terminating connection' -e 'connection to server' -e 'server closed' | head -n 3
    } >"$private/why" 2>/dev/null || true
    if ! grep -q . "$private/why"; then tail -n 5 "$private/output" >"$private/why"; fi
    fail 'pg_upgrade fails' "$private/why"
}

without_superuser() {  # copies a dump, without the creation of the role that initdb has created
    statement="CREATE ROLE \"$(printf '%s' "$HAOP_SUPERUSER" | sed 's/"/""/g')\";"
    while IFS= read -r line; do
        case $line in
            "$statement") continue ;;
            GRANT*' INHERIT '*) ;;
            # From 16 on, the grantor of a role needs its ADMIN OPTION, even a superuser. pg_upgrade omits it, too.
            GRANT*' GRANTED BY '*';') line="${line% GRANTED BY *};" ;;
        esac
        printf '%s\n' "$line"
        case $line in '\connect '*) break ;; esac  # the end of the roles
    done
    cat
}

by_dump() {
    start_server "$new" "PostgreSQL $major does not start"
    progress 'pg_dumpall and psql'
    without_superuser <"$work/dump" | sql -v VERBOSITY=terse >/dev/null 2>"$private/why" ||
        fail 'the dump cannot be restored' "$private/why"
    if [ ! -e "$work/dumped" ]; then fail 'pg_dumpall fails' "$work/dump.errors"; fi
    stop_server
    rm -f "$new/pg_stat/pgstat.stat"  # `haop upgrade --back` counts the rows that were written since
}

try_settings() {
    { sed '/^include /d' "$work/haop-image.conf" 2>/dev/null || true; cat "$work/postgresql.auto.conf"; } >"$new/postgresql.auto.conf"
    isolate "$new"
    start_server "$new" "PostgreSQL $major does not start with the settings of ALTER SYSTEM and of the image"
    stop_server
}

activate() {
    rm -f "$new/temporary_hba.conf"
    cat "$work/postgresql.auto.conf" >"$new/postgresql.auto.conf"
    for name in haop-image.conf haop-initial.conf; do
        if [ -f "$work/$name" ]; then cp "$work/$name" "$new/"; own "$new/$name"; fi
    done
    make_node_data "$new"
}

convert() {  # method, whether it is final
    : >"$new/postgresql.auto.conf"
    isolate "$new"
    if [ "${2:-}" ]; then flush "$old"; fi  # so that little is left to flush while writes are stopped
    : >"$work/converting"
    echo waiting
    await_file cloned
    if [ "${2:-}" ]; then record_identity "$new"; fi
    "by_$1"
    if [ "${2:-}" ]; then activate; fi
    echo converted
    if [ -z "${2:-}" ]; then try_settings; fi
}
