# --- No object is written twice. A file that has changed is stored as a revision, NAME~000001, and the highest one counts.
# An empty revision withdraws a WAL file, or a mark of a backup.
#
# $state/stored.FOLDER lists the objects of a folder of the line ("wal", "backups", "configuration", or "." for its top), as NAME SIZE.

with_listing() {  # a command that changes the list of the folder in its first argument; two loops share that of wal/
    until mkdir "$state/lock.$2" 2>/dev/null; do sleep 0.1; done
    locked_status=0
    "$@" || locked_status=$?
    rmdir "$state/lock.$2"
    return "$locked_status"
}

refresh_listing() {  # a folder: lists it every six hours, and after an upload whose result is unknown
    is_recent "$state/listed.$1" 360 || list_again "$1"
}

list_again() { with_listing read_listing "$1" && review_line; }  # a folder

read_listing() {
    if [ "$1" = backups ]; then set -- "$1" --recursive; else set -- "$1" --max-depth=1; fi
    # With a filter, rclone would send a request for the folder of each backup.
    list_store "$2" --files-only --format ps --separator ' ' "$here${1#.}" >"$state/listing.$1" &&
        sed -Ei "/$unfinished /d" "$state/listing.$1" || return 1
    find_deleted "$1" "$state/listing.$1"
    mv "$state/listing.$1" "$state/stored.$1" && rm -f "$state/known.$1" && touch "$state/listed.$1" "$state/unreviewed" || return 1
    case $1 in
        backups) find_incomplete_backups ;;
        .) : >"$state/top.unchecked" && rm -f "$state/backups.configuration" "$state/abandoned" ;;  # these have no time of their own
    esac
}

add_to_listing() { echo "$2 $3" >>"$state/stored.$1" && : >"$state/unreviewed"; }  # a folder, an object, its size
outdate_listing() { rm -f "$state/listed.$1"; }

newest_of_each() {  # reads a listing: prints the name of each file, the object that has it, and its size
    sort | awk '{ name = $1; sub(/~.*/, "", name); found[name] = $0 } END { for (name in found) print name, found[name] }'
}

newest_revisions() { newest_of_each <"$state/stored.$1"; }  # a folder

# Without the withdrawn files. Only the top of the line has files that may be empty.
stored_files() { newest_revisions "$1" | awk -v folder="$1" '$3 > 0 || ($1 == $2 && folder == ".") { print $1 }'; }  # a folder
is_stored() { stored_files "$1" | grep -qxF "$2"; }  # a folder, a name

unused_name() {  # a folder, a name: prints the name, or its next revision; with leading zeros BusyBox would read octal
    awk -F '[~ ]' -v name="$2" '
        $1 == name { sub(/^0+/, "", $2); revision = NF > 2 ? $2 + 1 : 1; if (revision > highest) highest = revision }
        END { if (highest) printf "%s~%06d\n", name, highest; else print name }' "$state/stored.$1"
}

store_file() {  # a file, a folder of the line, a name. Sets object
    object=$(unused_name "$2" "$3") || return 1
    object_path=$2/$object
    if ! upload "$1" "$here${object_path#./}"; then
        with_listing outdate_listing "$2"
        return 1
    fi
    with_listing add_to_listing "$2" "$object" "$(stat -c %s "$1")"
}

withdraw() {  # a folder; reads the names of stored files
    if [ ! -f "$state/empty" ]; then : >"$state/empty"; fi
    while read -r withdrawn; do store_file "$state/empty" "$1" "$withdrawn" || return 1; done
}

# Uploads the files of a folder that the store lacks, or has with another size.
upload_folder() {  # a folder, its path in the store, options that filter
    if [ "${HAOP_SFTP:-}" ]; then upload_each "$@"; return; fi
    # A repeated request may write an object twice. But without retries of its parts, a large file might never arrive.
    if [ "$(find "$1" -type f -size +204800k | head -n 1)" ]; then attempts=3; else attempts=1; fi
    rclone copy "$@" --size-only --use-server-modtime --s3-no-head --s3-no-head-object --transfers 1 --low-level-retries "$attempts" </dev/null
}

# By SFTP, a killed `rclone copy` would leave a part of a file under its final name, and a restore would fail on that part.
upload_each() (  # as upload_folder
    source=$1 target=$2
    shift 2
    set -- --recursive --files-only --format sp --separator ' ' "$@"
    list_store "$@" "$target" >"$state/folder.stored" && rclone lsf "$@" "$source" >"$state/folder.here" </dev/null || return 1
    awk 'FILENAME == ARGV[1] { stored[$0] = 1; next } !($0 in stored)' "$state/folder.stored" "$state/folder.here" |
        while read -r _ name; do upload "$source/$name" "$target/$name" || exit 1; done
)
