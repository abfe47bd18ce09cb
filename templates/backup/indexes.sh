# --- Indexes of a restored copy that do not fit this machine.

# Another C library or ICU sorts text differently, and another architecture sorts trigrams differently. Such indexes miss
# rows, so they are rebuilt here, while no client can connect. Prints these lines, with words as `list_problems` does:
#
#   collation DATABASE CHANGE                       a collation whose version has changed
#   rebuilt DATABASE REASON INDEX                   the reason is "collation" or "architecture"
#   broken DATABASE REASON INDEX SQLSTATE ERROR     the rebuild has failed, as with duplicates in a unique index
#   partitioned DATABASE TABLE                      its ranges of text have a changed collation
#   unexamined DATABASE
#   examined ARCHITECTURE                           the last line; that of the backup, or none
repair_indexes() {  # the SQL of haop/backup/sql/repair_indexes.sql; "here" if a backup without an architecture is of this machine
    printf '%s\n' "$1" >"$private/repair.sql"
    architecture=$(sed -n 's/^LABEL: .* arch=\([^ ]*\).*/\1/p' "$folder/backup_label.old")
    if [ "$architecture" = "$(uname -m)" ] || [ "$architecture$2" = here ]; then other=''; else other=yes; fi
    while read -r name address; do
        if ! found=$(run_repair off); then
            echo "unexamined $name"
        elif [ "$found" ]; then
            progress 'rebuild the indexes that do not fit this machine'
            # The archive has yet to receive the WAL of the rebuild.
            echo 'wal_keep_size = 2GB' >>"$private/conf"
            kill -HUP "$server"
            run_repair on || echo "unexamined $name"
        fi
    done <"$private/opened"
    echo "examined x$(printf '%s' "$architecture" | od -An -v -tx1 | tr -d ' \n')"
}

run_repair() {  # whether to rebuild
    psql_in_copy -d "postgresql:///$address" -F ' ' -v other_architecture="$other" -v rebuilds="$1" -f "$private/repair.sql" </dev/null 2>/dev/null
}
