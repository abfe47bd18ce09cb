# --- Restores from a stored chain of incremental backups. PostgreSQL's incremental backups can miss changed pages, so none
# is taken, and a chain is combined only if the WAL after its full backup is gone. These lines go to standard error:
#
#   uncombinable ID             that backup cannot be used with its parents
#   mismatch DATABASE TABLE     the table differs from one of its indexes; the words are as `list_problems` prints them
#   compared                    every B-tree index was compared with its table

is_incremental() { [ "$(backup_chain "$id" | wc -l)" -gt 1 ]; }

combine() {  # the folders of a chain, the oldest first
    if [ "$combines_by_links" ]; then set -- --link "$@"; fi
    "${bin}pg_combinebackup" --no-sync --no-manifest --output "$folder" "$@" 2>"$private/log" &
    if wait_throttled; then return; fi
    # pg_combinebackup has deleted its output, so the disk has room again.
    if grep -qE 'No space left|quota exceeded|wrote [0-9]+ of' "$private/log"; then refuse "the disk of $folder is full: free some space"; fi
    refuse_chain "cannot be combined with its parents: $(error_of "$(cat "$private/log")")"
}

refuse_chain() {  # the end of a sentence about the backup
    echo "uncombinable $id" >&2
    refuse "backup $id $1"
}

# A stale visibility map lets index-only scans return deleted rows. PostgreSQL works without maps, and VACUUM makes new ones.
# They stay until the end of the replay, which needs their pages if full_page_writes was off.
delete_maps() {
    stop_server
    find "$folder/base" "$folder/global" "$folder/pg_tblspc" -type f '(' -name '*_vm' -o -name '*_vm.*' ')' -exec rm {} +
    start_server
}

# A missed page has rows that the indexes lack. The extension is rolled back, because the data may stay. A prepared transaction
# may hold a lock for ever.
compare_with_indexes() {
    progress 'compare the tables with their indexes'
    maintain_copy <<'SQL' >"$private/databases"
SELECT regexp_replace(encode(textsend(datname::text), 'hex'), '..', '%\&', 'g') FROM pg_database WHERE datallowconn AND datconnlimit <> -2
SQL
    verdict=compared options="$PGOPTIONS -c event_triggers=off -c lock_timeout=1s"
    while read -r address; do
        (PGOPTIONS="$options" psql_in_copy -d "postgresql:///$address" -F ' ') >"$private/mismatches" 2>/dev/null <<'SQL' || verdict=''
BEGIN;
CREATE EXTENSION IF NOT EXISTS amcheck SCHEMA pg_catalog;
SELECT extnamespace::regnamespace AS schema FROM pg_extension WHERE extname = 'amcheck' \gset
CREATE FUNCTION pg_temp.differs(index regclass, schema text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE format('SELECT %s.bt_index_check($1, true)', schema) USING index;
    RETURN false;
EXCEPTION WHEN internal_error OR data_exception THEN
    RETURN true;
END $$;
WITH btrees AS MATERIALIZED (
    SELECT indexrelid, indrelid FROM pg_index JOIN pg_class ON oid = indexrelid
    WHERE relam = (SELECT oid FROM pg_am WHERE amname = 'btree') AND relkind = 'i' AND relpersistence = 'p' AND indisvalid
)
SELECT DISTINCT 'mismatch', 'x' || encode(textsend(current_database()::text), 'hex'),
        'x' || encode(textsend(coalesce(owner.oid, indrelid)::regclass::text), 'hex')
    FROM btrees LEFT JOIN pg_class AS owner ON reltoastrelid = indrelid WHERE pg_temp.differs(indexrelid, :'schema');
ROLLBACK;
SQL
        cat "$private/mismatches" >&2
    done <"$private/databases"
    if [ "$verdict" ]; then echo "$verdict" >&2; fi
}
