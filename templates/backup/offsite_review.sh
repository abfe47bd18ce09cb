# --- What the store has lost, and whether it still restores the database. A lifecycle rule or a person may delete any object.
#
# The listings outlast the service in offsite.stored, so that it can tell a deleted object from one that was never uploaded.
# Its first line is "STORE LINE", where STORE is a digest of the address; the others are "FOLDER NAME SIZE" and "reached SEGMENT".

main_repository=$repository  # also for the lines of former histories
listed_folders='. wal backups configuration'

store_and_line() { echo "$(echo "$HAOP_STORE $HAOP_ENDPOINT ${HAOP_SFTP:-}" | sha256sum | cut -c -16) $line"; }

recall_line() {  # reads offsite.stored; asks the store nothing
    if [ ! -f "$repository/offsite.stored" ] || [ -f "$state/recalled" ]; then return; fi
    if [ "$(head -n 1 "$repository/offsite.stored")" != "$(store_and_line)" ]; then forget_line; return; fi
    for folder in $listed_folders; do
        sed -nE "s,^${folder%.} ([A-Za-z0-9][A-Za-z0-9._/~-]* [0-9]+)\$,\\1,p" "$repository/offsite.stored" >"$state/known.$folder"
    done
    sed -nE 's/^reached ([0-9A-F]{24}([.]partial)?)$/\1/p' "$repository/offsite.stored" >"$state/reached"
    : >"$state/recalled"
}

forget_line() {  # what was uploaded to another store or line says nothing about this one
    rm -f "$state"/known.* "$state"/stored.* "$state"/listed.* "$state/reached"
    for name in stored entry copied position backups lacking unmendable; do rm -f "$repository/offsite.$name"; done
}

remember_line() {
    write_status stored "$(
        store_and_line
        sed 's/^/reached /' "$state/reached" 2>/dev/null
        for folder in $listed_folders; do cat "$state/known.$folder" "$state/stored.$folder" 2>/dev/null | sed "s/^/${folder%.} /"; done
    )"
}

outdate_line() {  # makes each loop compare its part of the line with the store at once
    rm -f "$state"/listed.* "$state/announced" "$state/sound" "$state/backups.configuration" "$state"/paused.*
}

# Compares a new listing with the one before. The loops upload whatever a listing lacks, so this only reports.
find_deleted() (  # a folder, its new listing
    cat "$state/known.$1" "$state/stored.$1" 2>/dev/null | newest_of_each |
        awk 'FILENAME == ARGV[1] { size[$1] = $2; next } !($2 in size) ? $3 > 0 || $1 == $2 : size[$2] <= 0 && $3 > 0 { print $1 }' "$2" - |
        sort >"$state/deleted.$1"
    count=0
    while read -r name; do
        path=$1/$name path=${path#./}
        echo "$path" >>"$state/deleted"
        if has_local_copy "$path"; then count=$((count + 1)) first=${first:-$path}; fi  # any other has expired, or see review_line
    done <"$state/deleted.$1"
    if [ "$count" -gt 0 ]; then report_deleted "$first" "$count"; outdate_line; fi
)

has_local_copy() {  # a path of the line, without a revision
    case $1 in
        wal/*) [ -e "$repository/${1%.*}" ] || [ -e "$repository/${1%.*}.zst" ] || [ -e "$repository/${1%.*}.gz" ] ;;
        backups/????????T??????Z.tar.gz) [ -d "$repository/${1%.tar.gz}" ] ;;
        configuration/*) [ "${1#*-}" = "${digest:-}.json" ] ;;
        *) [ "$1" = writer ] || [ -e "$repository/$1" ] ;;
    esac
}

# offsite.deleted is "TIME again PATH" or "TIME lost PATH". Each new text is sent as a message, so it stays for an hour.
report_deleted() {  # the first path, the number of objects
    log_line WARNING "objects are gone from the store, and are uploaded again: $1${2:+ ($2 in its folder)}"
    if is_recent "$main_repository/offsite.deleted" 60; then return; fi
    write_status deleted "$(date +%s) again $1" "$main_repository" || true
}

report_lost() {  # a path, the backup that needs it
    log_line WARNING "$1 is gone from the store, and the repository has no whole copy: a new full backup is needed"
    write_status deleted "$(date +%s) lost $1" "$main_repository" || true
    request_full_backup "$2"
}

request_full_backup() {  # an ID: backup.sh then takes a backup, if that one is the newest
    echo "$1" >>"$state/unmendable"
    write_status unmendable "$(cat "$state/unmendable")" || true
}

review_line() {  # after a listing or an upload: offsite.lacking is "SINCE PATH" while no restore would reach the uploaded WAL
    if [ -f "$state/unreviewed" ] && [ -f "$state/stored.wal" ] && [ -f "$state/stored.backups" ]; then with_listing review review || true; fi
}

review() (
    rm -f "$state/unreviewed"
    read -r path id <<LACKING
$(first_lacking)
LACKING
    if [ "$path" ]; then
        since=$(grep -soE '^[0-9]{1,10}' "$repository/offsite.lacking" | head -n 1)
        write_status lacking "${since:-$(date +%s)} $path"
        deleted=$(grep -sF "${path#wal/????????}" "$state/deleted" | while read -r each; do has_local_copy "$each" || echo "$each"; done | head -n 1)
        if [ "$id" ] && [ "$deleted" ] && ! grep -qsxF "$id" "$state/unmendable"; then report_lost "$deleted" "$id"; fi
    else
        rm -f "$repository/offsite.lacking"
    fi
    remember_line
)

backups_with_data() {  # prints the IDs of the backups of which the store has all files beside the .info
    stored_files backups | awk '
        { id = substr($0, 1, 16); file = substr($0, 17); sub(/^\/base[.]tar.*/, "/base", file); has[id, file] = ids[id] = 1 }
        END { for (id in ids) if (has[id, ".tar.gz"] || (has[id, "/base"] && has[id, "/backup_manifest"] && has[id, "/checksums"])) print id }'
}

# Prints the first path that a restore of the store's newest backup would miss, and that backup; only "backups" if there is none.
# The WAL has to reach the segment of the last upload. The journal has that segment while it is partial.
first_lacking() {
    read_segment_size
    {
        stored_files backups | sed 's/^/stored /'
        backups_with_data | sed 's/^/whole /'
        stored_files wal | sed -nE 's/^([0-9A-F]{24})[.](gz|zst)$/wal \1/p'
        find "$repository/backups" -maxdepth 1 -name '*.left' | sed 's|.*/|left |'
        awk '{ print "info", $0 }' "$repository"/backups/*.info 2>/dev/null
        sed 's/^/reached /' "$state/reached" 2>/dev/null
    } | awk -v size="$size" "$position_of"'
        function segment(name) { return number(substr(name, 9, 8)) * (4294967296 / size) + number(substr(name, 17, 8)) }
        function key(at) { return sprintf("%.0f", at) }
        function lacks(path) { print path, newest; exit }
        $1 == "wal" { wal[key(segment($2))] = 1; next }
        $1 == "reached" { reached = segment($2) + ($2 !~ /partial/); next }
        $1 != "info" { has[$1, $2] = 1; next }
        has["stored", $2 ".info"] && !has["left", $2 ".left"] {
            parent[$2] = $3
            if (newest == "" || $4 > timeline || ($4 == timeline && position($5) >= start)) { newest = $2; timeline = $4 + 0; start = position($5); end = position($6) }
            next
        }
        { parent[$2] = $3 }
        END {
            if (newest == "") lacks("backups")
            for (id = newest; id != "-" && id != "" && !seen[id]++; id = parent[id]) {
                if (!has["stored", id ".info"] || !has["whole", id]) lacks("backups/" id)
            }
            per_log = 4294967296 / size
            for (at = int(start / size); at < reached || at < int(end / size); at++) {
                if (!(key(at) in wal)) lacks(sprintf("wal/%08X%08X%08X", timeline, int(at / per_log), at - int(at / per_log) * per_log))
            }
        }'
}
