# --- Former histories: see former.sh. Each has a line of its own in the store, whose file "ended" has the time of its end.

former_lines() {  # prints their names, also those of pruned histories
    cat "$repository"/former/*/offsite.line "$repository/offsite.expired" 2>/dev/null | cut -d ' ' -f 1 | tr -cd '0-9A-Za-z\n-'
}

copy_former() {  # uploads what the store lacks of each, once a day; and deletes the pruned ones
    if [ -L "$repository/former" ]; then return; fi
    for former in "$repository"/former/[0-9]*; do
        if [ -L "$former" ] || [ ! -f "$former/system_identifier" ] || is_recent "$former/offsite.finished" 1440; then continue; fi
        (finish_line "$former") || return 1
    done
    prune_former
}

finish_line() {  # the folder of a former history; changes the variables of its shell
    repository=$1 state=$state/former
    rm -rf "$state" && mkdir "$state" || return 1
    choose_line && copy_wal && copy_metadata && copy_backups && write_status finished "$(date +%s)" || return 1
    log_line LOG "the lineage $line has all backups and WAL from before the upgrade: ${1##*/}"
}

prune_former() {
    if [ ! -f "$repository/offsite.expired" ] || ! is_time_to_prune former; then return; fi
    tr -cd '0-9A-Za-z\n-' <"$repository/offsite.expired" | grep -vxF -e "$line" -e '' >"$state/expired" || true
    while read -r name; do
        (
            use_line "$name"
            # The repository is untrusted, so the store must confirm that the line has ended.
            if list_store --files-only "$here" | grep -qE '^ended(~|$)'; then
                delete_objects "$here" "$HAOP_KEEP" --include '/{backups,wal,abandoned,journal}/**'
            fi
        ) </dev/null || return 1
    done <"$state/expired"
}
