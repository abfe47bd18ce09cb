# --- What the offsite store lacks, from the files that offsite.sh leaves in the repository.

store_needs_full_backup() {  # whether the store cannot get the newest backup, or one of its parents
    [ -f "$repository/offsite.unmendable" ] || return 1
    if backup_chain "$(list_backups | tail -n 1 | cut -d ' ' -f 1)" | grep -qFf "$repository/offsite.unmendable"; then return; fi
    rm -f "$repository/offsite.unmendable"
    return 1
}

# Prints "elsewhere ID" of the store's newest backup. offsite.backups waits for all older backups, which may take a day.
print_stored_backup() {
    if [ -s "$repository/offsite.backups" ]; then
        print_labelled elsewhere "$repository/offsite.backups"
    elif [ -f "$repository/offsite.stored" ] && [ ! -e "$repository/offsite.lacking" ] && [ ! -e "$repository/offsite.restored" ]; then
        sed -n 's/^backups \([0-9TZ]*\)[.]info .*/elsewhere \1/p' "$repository/offsite.stored" 2>/dev/null | sort | tail -n 1
    fi
}

# Prints "unsent TIME" of the first commit after the WAL of the last upload, or "unsent none"; nothing if that is unknown. New
# WAL alone does not tell, because a checkpoint writes some, too.
print_unsent() {
    if [ ! -s "$repository/offsite.position" ] || [ ! -s "$repository/current" ]; then return; fi
    read -r sent_timeline sent_lsn <"$repository/offsite.position" && read -r _ archived <"$repository/current" || return 0
    if [ "$sent_timeline $sent_lsn" = "$archived" ]; then echo 'unsent none'; else (first_commit_after "$sent_timeline" "$sent_lsn") 2>/dev/null || true; fi
}

first_commit_after() {  # timeline, LSN. Reads only the segment that is being received, and the one that a backup may have ended
    segment_size
    name=$(segment_name "$1" "$(position "$2")") last=$(segments | tail -n 1 | sed -n 's/[.]partial$//p')
    if [ ! -f "$wal/$last.partial" ]; then return; fi
    work=$(mktemp -d /tmp/haop.XXXXXX) || return
    trap 'rm -rf "$work"' EXIT
    ln -s "$wal/$last.partial" "$work/$last"
    if [ "$name" != "$last" ]; then
        [ "$size" -le 16777216 ] && [ "$last" = "$(segment_name "$1" "$(($(position "$2") + size))")" ] &&
            file=$(stored_path "$wal/$name") && unpack "$file" >"$work/$name" || return
    fi
    # Any record shows that the WAL could be read.
    "${bin}pg_waldump" --path "$work" --start "$2" "$name" "$last" | awk "$transaction_end"'
        is_transaction_end() && text ~ /^COMMIT/ { commit = iso(at); exit }
        END { if (NR) print "unsent", commit ? commit : "none" }'
}
