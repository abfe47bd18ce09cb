# --- Base backups, and the small files at the top of the repository.

copy_backups() {
    if has_new_backup; then outdate_line; fi  # it builds on its parents, the WAL, and the files at the top
    refresh_listing backups && refresh_listing wal || return 1
    set -- "$state"/uploaded.*
    if [ -e "$1" ]; then set -- "$@" "$state/copied"; fi  # such a backup waits for its WAL
    unless_unchanged copy_missing_backups "$@" "$repository/backups" "$repository"/backups/* "$repository/wal" "$repository"/abandoned/* \
        "$state/stored.backups" "$state/stored.wal" "$state/incomplete" "$state/abandoned" || return 1
    review_line
    prune_store && write_status backups "$stored_backup"
}

copy_missing_backups() {  # the newest goes first, with its parents: until it has arrived, nothing may be restorable
    newest=$(newest_usable_backup)
    for id in $(parents_of "$newest"); do copy_backup parent || return 1; done
    for id in $newest; do copy_backup || return 1; done
    copy_old_wal && copy_abandoned_wal || return 1
    for id in $(local_backups); do copy_backup || return 1; done
    stored_backup=$(newest_stored_backup)
}

has_new_backup() {  # since the last call; starts no program
    is_new=
    for info in "$repository"/backups/[0-9]*.info; do
        if [ -e "$info" ] && [ ! -e "$state/seen.${info##*/}" ]; then is_new=yes && : >"$state/seen.${info##*/}"; fi
    done
    if [ ! -e "$state/seen" ]; then is_new='' && : >"$state/seen"; fi  # choose_line has just listed the store
    [ "$is_new" ]
}

find_incomplete_backups() {  # those whose .info is stored without all of their files
    { backups_with_data; stored_files backups; } | awk '{ whole[$0] = 1 } sub(/[.]info$/, "") && !($0 in whole)' >"$state/incomplete"
}

is_incomplete() { [ -s "$state/incomplete" ] && grep -qxF "$id" "$state/incomplete"; }
has_data() { backups_with_data | grep -qxF "$id"; }

local_backups() {  # the newest first
    find "$repository/backups" -maxdepth 1 -name '*.info' | sed -nE 's|.*/([0-9]{8}T[0-9]{6}Z)[.]info$|\1|p' | sort -r
}

newest_usable_backup() {
    for id in $(local_backups); do
        if [ ! -e "$repository/backups/$id.left" ] && [ ! -e "$repository/backups/$id.unusable" ]; then echo "$id"; return; fi
    done
}

newest_stored_backup() { stored_files backups | sed -n 's/[.]info$//p' | sort | tail -n 1; }

read_info() {  # an ID: sets parent, timeline, start, end, kib and ended; fails if the .info is missing or damaged
    read -r _ parent timeline start end kib ended _ <<INFO
$(grep -sE '^[0-9TZ]+ [0-9TZ-]+ [0-9]+( [0-9A-F]{1,8}/[0-9A-F]{1,8}){2} [0-9]+ [0-9.]+( |$)' "$repository/backups/$1.info" | head -n 1)
INFO
    [ "$ended" ]
}

parents_of() {  # an ID: prints the oldest first
    parent=$1 parents=
    while read_info "$parent" && [ "$parent" != - ] && [ "${parents#*"$parent"}" = "$parents" ]; do parents="$parent $parents"; done
    echo "$parents"
}

# Without its WAL until the end, a backup cannot be restored. That WAL may be in a partial segment that was read after the backup.
has_wal() {  # timeline, LSN, seconds since 1970
    last=$(segment_of "$1" "$2")
    stored_files wal | grep -q "^${last}[.]" ||
        awk -v last="$last" -v ended="${3%.*}" '$1 "" == last "" && $2 > ended + 0 { found = 1 } END { exit !found }' "$state/copied" 2>/dev/null
}

copy_backup() {  # with "parent": the backup is needed for a later one, also without its own WAL
    folder=$repository/backups/$id
    if [ ! -d "$folder" ] || [ -f "$state/lost" ]; then return; fi
    if grep -qs ' ends at ' "$folder.unusable"; then  # its WAL was lost; other damage affects only the local copy
        stored_files backups | grep -xF "$id.info" | withdraw backups
        return
    fi
    for mark in keep left; do
        if [ -f "$folder.$mark" ] && ! is_stored backups "$id.$mark"; then
            echo "$mark" >"$state/mark"
            store_file "$state/mark" backups "$id.$mark" || return 1
        fi
    done
    if grep -q "^${id}[.]info" "$state/stored.backups" && ! is_incomplete; then return; fi
    if [ -f "$state/unsound.$id" ] || ! read_info "$id"; then return; fi
    if [ ! -f "$state/uploaded.$id" ] || ! has_data; then
        if ! is_sound; then give_up_backup; return; fi
        upload_backup || return 1
    fi
    if is_stored backups "$id.info"; then rm "$state/uploaded.$id"; return; fi
    if [ -z "${1:-}" ] && [ ! -f "$folder.left" ] && ! has_wal "$timeline" "$end" "$ended"; then
        touch "$state/awaits_wal"
        return
    fi
    store_file "$folder.info" backups "$id.info" || return 1
    rm "$state/uploaded.$id"
    log_line LOG "copied backup $id"
    review_line
}

is_sound() {  # the backup in the repository; only pg_verifybackup could tell that of a plain one
    [ ! -f "$folder.unusable" ] || return 1
    [ -f "$folder/PG_VERSION" ] || (cd "$folder" && cksum base.tar.* backup_manifest | cmp -s - checksums) 2>/dev/null
}

give_up_backup() {  # neither the store nor the repository has all of it
    if [ ! -d "$folder" ]; then return; fi  # it has just expired
    if has_data && [ ! -f "$folder/PG_VERSION" ]; then : >"$state/uploaded.$id"; return; fi  # only its .info is missing
    if is_incomplete || grep -qs "^backups/$id" "$state/deleted"; then
        report_lost "backups/$id" "$id"
    elif [ -f "$folder.unusable" ]; then  # backup.sh knows, and the files may be repaired
        return
    else
        log_line WARNING "backup $id differs from its checksums, and is not copied: a new full backup is needed"
        request_full_backup "$id"
    fi
    stored_files backups | grep -xF "$id.info" | withdraw backups && find_incomplete_backups || return 1
    : >"$state/unsound.$id"  # or it would be read and reported each minute
}

upload_backup() {
    log_line LOG "copy backup $id"
    if [ -f "$folder/PG_VERSION" ]; then upload_plain; else upload_folder "$folder" "${here}backups/$id" --max-depth 1; fi || return 1
    : >"$state/uploaded.$id"
    list_again backups || return 1
    if ! has_data; then
        echo "ERROR : the store does not list backup $id after its upload" >&2
        return 1
    fi
}

upload_plain() {  # an archive of an earlier attempt may be incomplete
    object=$(unused_name backups "$id.tar.gz")
    rm -f "$state/whole"
    outdate_listing backups
    # rclone cannot choose the size of the parts for a pipe. A tenth of their number is left for the archive's overhead.
    part_mib=$(awk -v kib="$kib" -v parts="${RCLONE_S3_MAX_UPLOAD_PARTS:-10000}" 'BEGIN { print int(kib / 1024 / (parts * 0.9)) + 32 }')
    target=${here}backups/$object
    # Only an upload in parts has the checksum that object lock requires, if its source is a pipe.
    { tar -C "$repository/backups" -cz "$id" && touch "$state/whole"; } |
        rclone rcat --s3-no-head-object --s3-upload-cutoff 0 --s3-chunk-size "${part_mib}M" "$target${HAOP_SFTP:+.part}" || has_arrived || return 1
    if [ ! -f "$state/whole" ]; then
        echo "ERROR : backup $id cannot be read" >&2
        return 1
    fi
    if [ "${HAOP_SFTP:-}" ]; then rclone moveto --ignore-times "$target.part" "$target" </dev/null; fi
}

# After an upload from a pipe, rclone 1.60 asks for the object's version, which Cloudflare R2 refuses. S3 lists only whole objects.
has_arrived() {
    [ -z "${HAOP_SFTP:-}" ] && with_listing read_listing backups && grep -q "^$object " "$state/stored.backups"
}

copy_metadata() {
    refresh_listing . || return 1
    if [ -f "$state/top.unchecked" ]; then store_writer && store_own_identifier && rm "$state/top.unchecked" || return 1; fi
    set -- "$state/stored.." "$state/metadata"
    rest="$metadata|"
    while [ "$rest" ]; do set -- "$@" "$repository/${rest%%|*}" && rest=${rest#*|}; done
    unless_unchanged copy_changed_metadata "$@"
}

copy_changed_metadata() {  # $state/metadata has the stored objects, to compare with
    newest_revisions . | awk -v names="^($metadata)\$" '$1 ~ names { print $1, $2 }' >"$state/metadata.stored"
    if [ ! -d "$state/metadata" ]; then
        mkdir "$state/metadata"
        # An object that cannot be read gets a revision.
        cut -d ' ' -f 2 "$state/metadata.stored" | rclone copy "$here" "$state/metadata" --s3-no-head-object --files-from-raw - 2>/dev/null || true
    fi
    for name in $(echo "$metadata" | tr '|' ' '); do
        if [ ! -f "$repository/$name" ] || [ -L "$repository/$name" ]; then continue; fi
        stored=$(sed -n "s/^$name //p" "$state/metadata.stored")
        if [ "$stored" ] && cmp -s "$repository/$name" "$state/metadata/$stored"; then continue; fi
        cp "$repository/$name" "$state/metadata.new" && store_file "$state/metadata.new" . "$name" || return 1
        mv "$state/metadata.new" "$state/metadata/$object"
    done
}
