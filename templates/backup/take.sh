# --- Base backups. A folder for each, with a compressed tar archive, its manifest, and the checksums of both; next to it
# ID.info, and markers: ID.keep, ID.unusable (damaged), ID.left (a restore has abandoned its history). For the user's own server
# also ID.settings, a digest of its settings and its rules for logins. ID.checks has the Unix time of each
# later check that has stood in for a backup.

copier=copy_server  # see base_backup

lock_backups() {  # serialises changes of the backups; fails if the lock is held
    if [ "${HAOP_LOCKED:-}" ] || ! type flock >/dev/null 2>&1; then return; fi
    exec 9<"$repository"
    flock -n 9
}

take() {  # prints the new backup's line of list_backups
    if ! lock_backups; then flock 9; fi  # a scheduled backup may be running
    require_writer
    if [ "$unmanaged" ]; then
        why=$(is_examined_server 2>&1) || refuse "$(error_of "$why")"
        limit_backup_size
        digest=$(settings_digest)
    fi
    identify_primary
    if [ "${1:-}" = first ] && [ "$(newest_restorable)" ] && ! newest_is_incremental; then  # the schedule has taken it meanwhile
        list_backups | grep "^$(newest_restorable) "
        return
    fi
    record_gap || true
    rm -rf "$backups"/.[0-9]*
    id=$(timestamp_ago 0)
    if [ -e "$backups/$id" ]; then  # two in one second
        sleep 1
        id=$(timestamp_ago 0)
    fi
    new=$backups/.$id
    trap 'kill "$ticker" 2>/dev/null || true; rm -rf "$new"' EXIT  # a failed backup must not keep the disk full
    spaces=$(query_primary "SELECT string_agg(spcname, ', ') FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE '/%'")
    if [ "$spaces" ]; then refuse "tablespaces cannot be backed up ($spaces): move their tables to pg_default"; fi
    if [ "${1:-}" = check ]; then
        check_without_backup
        return
    fi
    # The first backup is taken from the primary: a standby's may need WAL from before the start of the archive.
    if [ "$(newest_restorable)" ]; then base_backup "$(preferred_source)"; else base_backup read-write; fi
    ended=$(now)
    format=$(manifest_field PostgreSQL-Backup-Manifest-Version)
    if [ "$format" != "$manifest_version" ]; then
        refuse "the backup's manifest has a format that haop does not know (version $format); install a newer haop"
    fi
    end=$(manifest_field End-LSN | head -n 1) timeline=$(manifest_field Timeline | head -n 1)
    await_received "$timeline" "$end"
    (record_gap) || true  # the backup's checkpoint may have caused one, which the backup would hide
    start=$(manifest_field Start-LSN | tail -n 1)
    is_continuous_from "$start" || is_continuous_from "$start" || refuse "$gap_in_backup"  # see newest_restorable
    record_names || true  # not earlier: a list needs all later WAL, and that before the first backup is pruned
    sync "$new"/* "$new"
    echo "$id - $timeline $start $end $(manifest_field Size | awk '{ sum += int(($1 + 4095) / 4096) * 4 } END { printf "%.0f", sum }') $ended" |
        write_file "$backups/$id.info"
    if [ "$unmanaged" ]; then echo "$digest" | write_file "$backups/$id.settings"; fi
    write_file "$backups/$id.checks" </dev/null
    mv "$new" "$backups/$id"
    sync "$backups"
    rm -f "$repository/failed"
    list_backups | grep "^$id "
}

# A new backup would read every page of the server, and would make the last backup and the WAL since then dispensable. So
# this reads all three. Damage in the repository is recorded, which makes a backup due.
check_without_backup() {
    id=$(newest_restorable)
    verify "$id" || refuse "backup $id is damaged"
    scan_since_backup
    verify_pages
    if [ -f "$backups/$id.checks" ]; then append "$backups/$id.checks" "$(now)"; fi
    rm -f "$repository/failed"
}

verify_pages() {  # the server makes a base backup, which verifies the checksums, and discards it
    copier=discard_copy
    base_backup "$(preferred_source)"
}

discard_copy() {  # target_session_attrs, further options
    from=$1
    shift
    "${bin}pg_basebackup" --no-password --dbname "$(conninfo_of_any "$from")" --target blackhole --no-manifest --checkpoint fast "$@"
}

preferred_source() {  # without full_page_writes, a standby refuses a backup
    if [ "$(query_primary 'SHOW full_page_writes')" != off ]; then echo prefer-standby; else echo read-write; fi
}

manifest_field() {  # name; the manifest has one WAL range for each timeline, the newest first
    sed -n "s/.*\"$1\": \"\{0,1\}\([^\", }]*\).*/\1/p" "$new/backup_manifest"
}

# A backup without WAL waits until the owner's archive_command has archived that WAL: for ever, if the command fails. A backup
# with WAL does not wait. It fails if the server has removed the WAL meanwhile, but then the command works.
base_backup() {  # target_session_attrs, further options
    waits=$(maintenance_psql "$(conninfo "$1" "$HAOP_MONITOR_USER")" \
        -c "SELECT mode = 'always' OR (mode = 'on' AND NOT pg_is_in_recovery()) FROM current_setting('archive_mode') AS mode") || true
    if [ "$waits" = t ]; then
        if complaint=$("$copier" "$@" --wal-method fetch 2>&1); then return; fi
        printf '%s\n' "$complaint" >&2
        # The server names the removed segment, in whatever language it speaks.
        printf '%s\n' "$complaint" | grep -qwE '[0-9A-F]{24}|could not find any WAL files' || return 1
    fi
    "$copier" "$@" --wal-method none
}

copy_server() {  # target_session_attrs, further options
    from=$1
    shift
    set -- --no-password --dbname "$(conninfo_of_any "$from")" --format tar --checkpoint fast --label "$id arch=$(uname -m)${unmanaged:+ unmanaged}" --no-sync "$@"
    rm -rf "$new"
    # The server spends less on compressing the data than on encrypting them for TLS, and with a worker it keeps
    # reading meanwhile. Not every build has zstd.
    if [ "$packed" != zst ] || ! failure=$("${bin}pg_basebackup" --pgdata "$new" --compress server-zstd:level=3,workers=1 "$@" 2>&1); then
        case ${unmanaged:+${failure:-}} in *'File too large'*) refuse "$no_room" ;; esac  # see limit_backup_size
        base_backup_through_pipes "$@" || return 1
    fi
    sums=$(checksums "$new") && printf '%s\n' "$sums" >"$new/checksums"
}

base_backup_through_pipes() {  # options. The manifest is then the last file of the archive
    rm -rf "$new" && mkdir "$new" "$new/incomplete" "$new/unpacked" || return 1  # each marker folder is removed when its program has succeeded
    {
        { "${bin}pg_basebackup" --pgdata - "$@" && rmdir "$new/incomplete"; } | tee /dev/fd/3 |
            { $packer >"$new/base.tar.$packed" && rmdir "$new/unpacked"; }
    } 3>&1 | { tar -xOf - backup_manifest && cat >/dev/null; } >"$new/backup_manifest" || return 1
    [ ! -e "$new/incomplete" ] && [ ! -e "$new/unpacked" ]
}

checksums() { (cd "$1" && cksum base.tar.* backup_manifest); }  # a backup's folder

is_intact() { checksums "$1" | cmp -s - "$1/checksums"; }

await_received() {  # timeline, LSN: a backup cannot be restored without the WAL up to its end
    segment_size
    last='' tries=0
    until stored_path "$wal/$(segment_name "$1" "$(position "$2")")" >/dev/null; do  # else the archive has only a part of that segment
        now=$(received_lsn) || true
        if [ "$now" ] && [ "$(position "$now")" -ge "$(position "$2")" ]; then return; fi
        if [ "$now" = "$last" ]; then tries=$((tries + 1)); else last=$now tries=0; fi
        if [ "$((tries % 100))" -eq 20 ]; then reconnect_after_clock_step; fi
        if [ "$tries" -gt 600 ]; then refuse "WAL does not arrive: the backup needs it until $2"; fi
        sleep 0.1
    done
}

gap_in_backup='the archive has missed WAL that this backup needs; is the disk of the backups too slow?'

is_continuous_from() { [ "$(($(position "$1") / size))" -ge "$(continuous_runs | awk 'END { print $1 + 0 }')" ]; }  # LSN

error_of() {  # the output of a failed program: prints its error, else its last line
    printf '%s\n' "$1" | awk '
        $0 != "." && NF { last = $0 }
        sub(/.*(ERROR|FATAL|error): *(haop: )?/, "") { found = $0 }
        END { print found ? found : last ? last : "unknown reason" }'
}

# A restore also compares each file with the manifest. Here that would need the space of the whole database.
verify() {  # ID
    require_backup "$1"
    status=0
    if [ ! -f "$backups/$1/PG_VERSION" ]; then
        is_intact "$backups/$1" || status=1
        if [ "$status" -ne 0 ]; then log_line ERROR 'its archive or its manifest differs from the checksums' >&2; fi
    else
        "${bin}pg_verifybackup" --no-parse-wal --quiet "$backups/$1" || status=$?
    fi
    if [ "$status" -eq 1 ]; then
        echo 'a file differs from the manifest' | write_file "$backups/$1.unusable" 2>/dev/null || true
    elif [ "$status" -eq 0 ] && grep -qs '^a file differs' "$backups/$1.unusable"; then  # it was repaired
        rm -f "$backups/$1.unusable" 2>/dev/null || true
    fi
    return "$status"
}
