# --- Deletions. No restore depends on one, and none concerns an object younger than HAOP_KEEP. So emptying the repository
# does not empty the store.

refusal=$main_repository/offsite.undeletable

may_delete() { [ "$HAOP_KEEP" ] && [ "${HAOP_REHEARSAL:-}" != yes ] && ! is_recent "$refusal" 10080; }

is_time_to_prune() {  # the name of a task that runs once a day
    may_delete && ! is_recent "$state/pruned.$1" 1440 && : >"$state/pruned.$1"
}

prune_store() {  # deletes what backup.sh has pruned, outdated revisions, and old batches of the journal
    if ! is_time_to_prune line; then return; fi
    list_batches "$here" "$state/batches.old" && refresh_listing . || return 1
    {
        sed -nE 's,^((wal|backups)/[A-Za-z0-9./_]+)$,/\1,p' "$repository/offsite.removed" 2>/dev/null | sed 's/[.]gz$/.{gz,zst}/; s/$/{,~*}/'
        for folder in . wal backups; do
            { newest_revisions "$folder"; cat "$state/stored.$folder"; } | awk -v folder="/$folder/" '
                NF == 3 { newest[$1] = $2; next }
                { name = $1; sub(/~.*/, "", name); if (name in newest && $1 "" < newest[name] "") print folder $1 }' | sed 's|^/[.]/|/|'
        done
        awk -v limit="$(($(date +%s) - HAOP_KEEP))" 'NR > 2 && successor < limit { print "/journal/" $1 "/*" } { successor = $1 }' "$state/batches.old"
    } >"$state/removing"
    if [ -s "$state/removing" ]; then delete_objects "$here" "$HAOP_KEEP" --include-from "$state/removing" || return 1; fi
    if [ "${HAOP_SFTP:-}" ]; then
        sed -n 's|^/\(journal/.*\)/[*]$|\1|p' "$state/removing" | while read -r folder; do rclone rmdir "$here$folder" </dev/null 2>/dev/null || true; done
    fi
    # The repository keeps abandoned WAL for twice HAOP_KEEP at most; longer if a kept backup needs it.
    find "$repository/abandoned" -type f 2>/dev/null | sed -n 's|.*/\([0-9A-F]\{24\}\)[^/]*$|\1*|p' >"$state/needed"
    delete_objects "${here}abandoned/" "$((2 * HAOP_KEEP))" --exclude-from "$state/needed"
}

delete_objects() (  # a folder of the store, the least age in seconds, a filter of rclone with its value
    if ! may_delete; then return; fi
    work=$(mktemp -d "$state/delete.XXXXXX") || return 1
    trap 'rm -rf "$work"' EXIT
    list_objects --recursive --min-age "${2}s" "$3" "$4" "$1" >"$work/found" || return 1
    sort -k 3 "$work/found" | cut -d ' ' -f 1 >"$work/names"
    if [ ! -s "$work/names" ]; then return; fi
    # The oldest object goes first and alone: a store that refuses is asked once, and not for each object.
    if rclone deletefile "$1$(head -n 1 "$work/names")" </dev/null 2>"$work/errors"; then
        rm -f "$refusal"
        # A lock may still hold the younger objects: they wait for another day.
        split -l 100 -a 4 "$work/names" "$work/part."
        for part in "$work"/part.*; do
            rclone delete "$1" --s3-no-head-object --disable ListR --files-from-raw "$part" </dev/null 2>/dev/null || break
        done
    elif grep -qiE 'denied|forbidden|locked|status ?code: 40[1359]' "$work/errors"; then
        if [ ! -f "$refusal" ]; then
            log_line WARNING 'the store refuses deletions: copying works, but expired backups and WAL stay there. the next attempt is in a week'
        fi
        write_status undeletable "$(date +%s)" "$main_repository"
    else
        log_line WARNING "expired files stay in the store until tomorrow: $(rclone_error "$work/errors")"
    fi
)
