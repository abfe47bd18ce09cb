# --- The cluster of the new version.

prepare() {  # method, options of initdb
    # The user postgres of the new image may have another number. The folders of the data stay closed.
    if ! as_postgres test -x "$HAOP_VOLUME"; then chmod a+x "$HAOP_VOLUME"; fi
    if [ "$1" = link ]; then import_programs; fi
    shift
    create_cluster "$@"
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
    if as_postgres env PGOPTIONS="$HAOP_OPTIONS" "${bin}pg_upgrade" --link --no-sync --jobs "$(getconf _NPROCESSORS_ONLN || echo 1)" -U "$HAOP_SUPERUSER" \
        --socketdir "$private" -b "$(readlink "$work/bin")" -d "$old" -D "$new" >"$private/output" 2>&1; then
        served='' also_served=''
        refresh_stale
        return
    fi
    {
        # What follows the last step that has passed, without references to files that are deleted.
        awk '/(^| )ok *$/ { count = 0; next } { line[count++] = $0 } END { for (n = 0; n < count; n++) print line[n] }' "$private/output" |
            grep -v -E -e '^(Consult the last|the probable cause|Failure, exiting|child process|\*failure|-*$)' -e 'in the file:|pg_upgrade_output' || true
        find "$new/pg_upgrade_output.d" -name '*.txt' -exec head -n 8 {} \;
        find "$new/pg_upgrade_output.d" -name 'pg_upgrade_dump_*.log' -exec awk '
            FNR == 1 { database = entry = "" }
            sub(/^pg_restore: connecting to new database /, "") { database = "database " $0 ": " }
            sub(/^pg_restore: from TOC entry [0-9]+; [0-9]+ [0-9]+ /, "") { entry = ", in " $0 }
            /pg_(restore|dump): error/ && !/terminating connection|connection to server|server closed/ { print database $0 entry }' {} + |
            head -n 3
    } >"$private/why" 2>/dev/null || true
    if ! grep -q . "$private/why"; then tail -n 5 "$private/output" >"$private/why"; fi
    fail 'pg_upgrade fails' "$private/why"
}

# Before any client connects: until then, a search may miss rows.
refresh_stale() {
    if [ -z "$HAOP_STALE" ]; then return; fi
    progress 'rebuild indexes, generated columns and materialised views'
    start_server "$new" "PostgreSQL $major does not start"
    printf '%s\n' "\\set stale '$HAOP_STALE'" "$HAOP_REFRESH" >"$private/refresh.sql"
    in_each_database in_new -f "$private/refresh.sql" >/dev/null 2>"$private/why" ||
        fail_in_server 'an index, a generated column or a materialised view cannot be rebuilt'
    stop_server
}

by_dump() {  # whether it is final
    restore_dump
    progress 'compare the contents'
    echo restored
    if [ "$1" ]; then list_contents in_new; else list_contents in_new digests; fi
    await_file from_old
    compare_contents
    end_restore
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
    for name in haop-image.conf haop-initial.conf pg_hba.conf.adopted pg_ident.conf.adopted; do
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
    "by_$1" "${2:-}"
    if [ "${2:-}" ]; then activate; fi
    echo converted
    if [ -z "${2:-}" ]; then try_settings; fi
}
