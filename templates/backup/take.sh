# --- Base backups. A folder for each, with a compressed tar archive, its manifest, and the checksums of both; beside it
# ID.info, and marks: ID.keep, ID.unusable (damaged), ID.left (a restore has left its history).

alone() {  # one change of the backups at a time; fails if there is another one
    if [ "${HAOP_LOCKED:-}" ] || ! type flock >/dev/null 2>&1; then return; fi
    exec 9<"$repository"
    flock -n 9
}

take() {  # prints the line of its listing
    if ! alone; then flock 9; fi  # the scheduled one may just be running
    require_writer
    identify
    rm -rf "$backups"/.[0-9]*
    id=$(ago 0)
    if [ -e "$backups/$id" ]; then  # two in one second
        sleep 1
        id=$(ago 0)
    fi
    new=$backups/.$id
    trap 'kill "$ticker"; rm -rf "$new"' EXIT  # a failed one must not keep the disk full
    spaces=$(query "SELECT string_agg(spcname, ', ') FROM pg_tablespace WHERE pg_tablespace_location(oid) LIKE '/%'")
    if [ "$spaces" ]; then refuse "tablespaces cannot be backed up ($spaces): move their tables to pg_default"; fi
    parent=$(newest_restorable)
    # Only what changed is read, so the primary can do it at once. A standby would first have to wait for a checkpoint.
    if [ "$major" -lt 17 ] || [ "${1:-}" = full ] || [ -z "$parent" ] ||
        ! copy read-write --incremental "$backups/$parent/backup_manifest"; then
        # The WAL before the archive began is nowhere, and a backup of a standby may need it.
        if [ "$parent" ]; then copy prefer-standby; else copy read-write; fi
        parent=-
    fi
    ended=$(now)
    end=$(field End-LSN | head -n 1) timeline=$(field Timeline | head -n 1)
    await_received "$timeline" "$end"
    sync "$new"/* "$new"
    echo "$id $parent $timeline $(field Start-LSN | tail -n 1) $end $(field Size | awk '{ sum += int(($1 + 4095) / 4096) * 4 } END { printf "%.0f", sum }') $ended" |
        put "$backups/$id.info"
    mv "$new" "$backups/$id"
    sync "$backups"
    rm -f "$repository/failed"
    listing | tail -n 1
}

field() {  # of the manifest; of the WAL that a backup needs it has a line for each timeline, the newest first
    sed -n "s/.*\"$1\": \"\{0,1\}\([^\", }]*\).*/\1/p" "$new/backup_manifest"
}

copy() {  # the kind of server, further options
    from=$1
    shift
    set -- --no-password --dbname "$(any "$from")" --format tar --checkpoint fast --wal-method none --label "$id" --no-sync "$@"
    rm -rf "$new"
    # The server spends less on compressing the data than on encrypting them for the way, and with a worker it reads on
    # meanwhile. Not every build has zstd.
    if [ "$packed" != zst ] || ! "${bin}pg_basebackup" --pgdata "$new" --compress server-zstd:level=3,workers=1 "$@" 2>/dev/null; then
        copy_through_pipes "$@" || return 1
    fi
    sums=$(checksums "$new") && printf '%s\n' "$sums" >"$new/checksums"
}

copy_through_pipes() {  # options. The manifest is then the last file of the archive
    rm -rf "$new" && mkdir "$new" "$new/incomplete" "$new/unpacked" || return 1  # each goes when its program has succeeded
    {
        { "${bin}pg_basebackup" --pgdata - "$@" && rmdir "$new/incomplete"; } | tee /dev/fd/3 |
            { $packer >"$new/base.tar.$packed" && rmdir "$new/unpacked"; }
    } 3>&1 | { tar -xOf - backup_manifest && cat >/dev/null; } >"$new/backup_manifest" || return 1
    [ ! -e "$new/incomplete" ] && [ ! -e "$new/unpacked" ]
}

checksums() { (cd "$1" && cksum base.tar.* backup_manifest); }  # a backup's folder

is_intact() { checksums "$1" | cmp -s - "$1/checksums"; }

await_received() {  # timeline, LSN: a backup is worth nothing without the WAL until its end
    segment_size
    last='' tries=0
    until stored "$wal/$(segment_name "$1" "$(position "$2")")" >/dev/null; do  # else it has only a part of that segment
        now=$(received) || true
        if [ "$now" ] && [ "$(position "$now")" -ge "$(position "$2")" ]; then return; fi
        if [ "$now" = "$last" ]; then tries=$((tries + 1)); else last=$now tries=0; fi
        if [ "$tries" -gt 600 ]; then refuse "WAL does not arrive: the backup needs it until $2"; fi
        sleep 0.1
    done
}

# Prints full or changes if a backup is due: there is none to restore, or one of the day's times has passed since the last.
due() {
    if [ -z "$HAOP_TIMES" ]; then return; fi
    newest=$(newest_restorable)
    if [ -z "$newest" ]; then echo full; return; fi
    passed=$(for time in $HAOP_TIMES; do
        for day in 0 86400; do printf '%s\n' "$(ago "$day" | cut -c -9)${time%:*}${time#*:}00Z"; done
    done | awk -v now="$(ago 0)" -v newest="$newest" '$0 <= now && $0 > newest')
    if [ -z "$passed" ]; then return; fi
    listing | awk -v since="$(ago "$((HAOP_FULL - 3600))")" '
        $2 == "-" && $9 == "yes" && $1 > since { recent = 1 }
        END { print recent ? "changes" : "full" }'
}

scheduled() {
    if [ "$(find "$repository/checked" -mmin -1 2>/dev/null)" ] || [ "$(find "$repository/failed" -mmin -10 2>/dev/null)" ] ||
        ! alone; then return; fi
    kind=$(due)
    touch "$repository/checked"
    if [ -z "$kind" ]; then return; fi
    say LOG "take a scheduled backup ($kind)"
    if output=$(HAOP_LOCKED=yes nice -n 10 sh "$0" take "$kind" 2>&1); then
        say LOG "took backup $(printf '%s\n' "$output" | grep -v '^[.]$' | tail -n 1 | cut -d ' ' -f 1)"
        touch "$repository/scheduled" || true
    else
        why=$(reason "$output")
        say ERROR "the scheduled backup failed: $why"
        printf '%s\n' "$why" | put "$repository/failed" || true
    fi
    HAOP_LOCKED=yes sh "$0" prune >/dev/null 2>&1 || true  # also if the disk is full
}

reason() {  # what a program that failed has printed: its error, else its last line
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
        if [ "$status" -ne 0 ]; then say ERROR 'its archive or its manifest differs from the checksums' >&2; fi
    else
        "${bin}pg_verifybackup" --no-parse-wal --quiet "$backups/$1" || status=$?
    fi
    if [ "$status" -eq 1 ]; then
        echo 'a file differs from the manifest' | put "$backups/$1.unusable" 2>/dev/null || true
    elif [ "$status" -eq 0 ] && grep -qs '^a file differs' "$backups/$1.unusable"; then  # it was repaired
        rm -f "$backups/$1.unusable" 2>/dev/null || true
    fi
    return "$status"
}
