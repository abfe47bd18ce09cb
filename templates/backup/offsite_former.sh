# --- Former histories: see former.sh. Each has a line of its own in the store, whose file "ended" has the time of its end.

former_lines() {  # prints their names, also those of pruned histories
    cat "$repository"/former/*/offsite.line "$repository/offsite.expired" 2>/dev/null | cut -d ' ' -f 1 | tr -cd '0-9A-Za-z\n-'
}

copy_former() {  # uploads what the store lacks of each, once; and deletes the pruned ones
    if [ -L "$repository/former" ]; then return; fi
    for former in "$repository"/former/[0-9]*; do
        if [ -L "$former" ] || [ ! -f "$former/system_identifier" ] || [ -f "$former/offsite.finished" ]; then continue; fi
        (finish_line "$former") || return 1
    done
    if ! prune_former; then log_line WARNING 'the backups from before an upgrade stay in the store: may the key delete?'; fi
}

finish_line() {  # the folder of a former history; changes the variables of its shell
    repository=$1 state=$state/former
    rm -rf "$state" && mkdir "$state" || return 1
    choose_line && copy_wal && copy_backups && write_status finished "$(date +%s)" || return 1
    log_line LOG "the line $line has all backups and WAL of the former history ${1##*/}"
}

prune_former() {  # every six hours; as in prune_store, no file younger than HAOP_KEEP
    if [ -z "$HAOP_KEEP" ] || [ ! -f "$repository/offsite.expired" ] || is_recent "$state/expired" 360; then return; fi
    tr -cd '0-9A-Za-z\n-' <"$repository/offsite.expired" | grep -vxF -e "$line" -e '' >"$state/expired" || true
    while read -r name; do
        (
            use_line "$name"
            # The repository is untrusted, so the store must confirm that the line has ended.
            if rclone cat "${here}ended" 2>/dev/null | grep -q '^[0-9]'; then
                rclone delete "$here" --use-server-modtime --min-age "${HAOP_KEEP}s" --include '/{backups,wal,abandoned}/**'
            fi
        ) </dev/null || return 1
    done <"$state/expired"
}
