# --- The files of the repository. README.txt, which readme.sh writes, describes the layout.

within=
if [ "${1:-}" = in ]; then
    within=/$2
    shift 2
fi
bin=${HAOP_BINDIR:+$HAOP_BINDIR/}
export HAOP_REPOSITORY="$HAOP_REPOSITORY$within"  # also for the calls of this script by itself
repository=$HAOP_REPOSITORY
wal=$repository/wal
backups=$repository/backups
received=$repository/received

# Replaces a file atomically with the input. If that fails, as on a full disk, the file stays as it was.
write_file() {
    if cat >"${1%/*}/.new.$$" && sync "${1%/*}/.new.$$" && mv "${1%/*}/.new.$$" "$1"; then return; fi
    rm -f "${1%/*}/.new.$$"
    return 1
}

# Prints the KiB that haop may still use on the disk of a folder, and the size of that disk. For the user's own server a
# tenth stays free, 2 GiB at most. That holds on every disk: datasets and subvolumes share space without sharing a device.
disk_space() {
    { read -r _ && read -r _ disk_size _ disk_free _; } <<DF || return 0
$(df -Pk "$1")
DF
    case $disk_size$disk_free in *[!0-9]*) disk_size=${disk_size%%[!0-9]*} disk_free=0 ;; esac
    if [ "$unmanaged" ]; then disk_free=$((disk_free - (disk_size < 20971520 ? disk_size / 10 : 2097152))); fi
    echo "$((disk_free > 0 ? disk_free : 0)) $((disk_size))"
}

append() { { cat "$1" 2>/dev/null || true; printf '%s\n' "$2"; } | write_file "$1"; }  # file, line

# The compressor for new files.
if type zstd >/dev/null 2>&1; then packer='zstd -3 -q --single-thread' packed=zst; else packer='gzip -1' packed=gz; fi

unpack() {  # a file, compressed or not: prints its content
    case $1 in
        *.zst) zstd -dcq <"$1" ;;
        *.gz) gzip -dc <"$1" ;;
        *) cat "$1" ;;
    esac
}

# Lets both programs at the input's pipe run at the same time (F_SETPIPE_SZ). Alpine has no Perl: there they take turns.
enlarge_pipe() { perl -e 'fcntl STDIN, 1031, 1048576' 2>/dev/null || true; }

require_unpacker() {
    if [ "$packed" != zst ] && [ "$(find "$wal" "$backups" -maxdepth 2 -name '*.zst' | head -n 1)" ]; then
        refuse "$repository is compressed with zstd, and ${image:-this machine} does not have that program: install zstd"
    fi
}

stored_path() {  # the path of a file without compression: prints the path of the existing file, compressed or not
    for form in '' .zst .gz; do
        if [ -f "$1$form" ]; then
            echo "$1$form"
            return
        fi
    done
    return 1
}

is_zero() { [ "$(tail -c "+$(($2 + 1))" "$1" | tr -d '\0' | head -c 1 | wc -c)" -eq 0 ]; }  # file, from which offset on

segment_size() {
    size=$(cat "$repository/segment_size" 2>/dev/null || true)
    case $size in 1048576 | 2097152 | 4194304 | 8388608 | 16777216 | 33554432 | 67108864 | 134217728 | 268435456 | 536870912 | 1073741824) return ;; esac
    # The header of each segment has it, too.
    size=$(for file in "$wal"/????????????????????????*; do
        unpack "$file" 2>/dev/null | head -c 36 | od -An -tu4 -j32 2>/dev/null
    done | awk '$1 >= 1048576 && 1073741824 % $1 == 0 { print $1; exit }')
    size=${size:-16777216}
}

wal_files() { find "$wal" -maxdepth 1 -type f | sed 's|.*/||' | grep -E '^[0-9A-F]{24}' || true; }

# The segments' names without the compression suffix, in pg_receivewal's order: of two timelines the newer one is last, and
# a complete segment follows a partial one.
segments() {
    wal_files | sed -nE 's/^([0-9A-F]{24}([.]partial)?)([.]zst|[.]gz)?$/\1/p' | sort -k 1.9,1.24 -k 1.1,1.8 -k 1.25r | uniq
}

numbered_segments() {  # the segments that have WAL, in order: number, name
    # A shorter file has no WAL yet: pg_receivewal first fills it with zeros.
    find "$wal" -maxdepth 1 -type f \( -size "${size}c" -o -name '*.zst' -o -name '*.gz' \) |
        sed -nE 's|.*/([0-9A-F]{24}([.]partial)?)([.]zst\|[.]gz)?$|\1|p' |
        awk -v in_four_gib="$((0x100000000 / size))" "$number_of"'
            { printf "%.0f %s\n", number(substr($1, 9, 8)) * in_four_gib + number(substr($1, 17, 8)), $1 }' |
        sort -k 1,1n -k 2.1,2.9 -k 2.26r
}

newest_timeline() {
    newest=$(numbered_segments | cut -d ' ' -f 2 | cut -c -8 | sort | tail -n 1)
    echo "$((0x${newest:-0}))"
}

# Prints the numbers of the first and the last segment of each run without a gap or damage, the oldest first. A run is empty
# if it begins with a damaged segment, or after the last segment.
continuous_runs() {
    numbered_segments | awk -v damaged=" $(tr '\n' ' ' 2>/dev/null <"$repository/damaged")" '
        # The rest of a partial segment may never have arrived, unless another timeline has it.
        function print_run(end) { printf "%.0f %.0f\n", first, end }
        NR == 1 || $1 > last + 1 || ($1 > last && !whole) { if (NR > 1) print_run(last); first = $1 }
        index(damaged, " " substr($2, 1, 24) " ") { print_run($1 - 1); first = $1 + 1 }
        { whole = ($1 == last && whole) || $2 !~ /partial/; last = $1 }
        END { if (NR) print_run(last) }'
}

notify_offsite() {  # removed or aside, a name: records it for offsite.sh, which does the same in the store
    if [ -f "$repository/offsite.begun" ]; then echo "$2" >>"$repository/offsite.$1" || true; fi
}

timestamp_ago() { date -u -d "@$(($(date -u +%s) - $1))" +%Y%m%dT%H%M%SZ; }  # seconds

now() {  # Unix time with a fraction: whole seconds cannot order events
    at=$(date -u +%s.%N)
    case $at in *N | *.) at=${at%.*}.999 ;; esac
    echo "$at"
}

find_backup() {  # ID: sets backups to the folder that has it, which may be that of a former history
    for folder in "$repository"/former/*/backups; do
        if [ ! -d "$backups/$1" ] && [ -d "$folder/$1" ]; then backups=$folder; fi
    done
    require_backup "$1"
}

require_backup() { if [ ! -d "$backups/$1" ]; then refuse "there is no backup $1"; fi; }
keep() { find_backup "$1" && : >"$backups/$1.keep"; }
unkeep() { find_backup "$1" && rm -f "$backups/$1.keep"; }
point() { append "$repository/points" "$2 $(now) $1 $3" && names record; }
undone() { append "$repository/undone" "$1 $(now) $2"; }
damaged() { if [ "$#" -gt 0 ]; then printf '%s\n' "$@" | write_file "$repository/damaged"; else rm -f "$repository/damaged"; fi; }

restored() {  # a restored cluster takes over this repository; offsite.sh starts a new line for it
    rm -f "$repository/offsite.copied" "$repository/offsite.backups" "$repository/offsite.rival" "$repository"/offsite.failed-* \
        "$repository/ended" || true
    # If this file cannot be written, offsite.sh cannot write either.
    true >"$repository/offsite.restored" || true
    if [ -e "$repository/fetching" ]; then rm "$repository/fetching"; fi
}

print_labelled() {  # a word, a file: prints each line after that word. Most files are missing, and cost no process
    if [ -s "$2" ]; then sed "s/^/$1 /" "$2" 2>/dev/null || true; fi
}

health() {
    # While a backup is taken, the service does not update the file "current", and for an idle server only once a minute.
    if [ -z "${1:-}" ] && [ -f "$repository/current" ] && { is_idle || ! is_recent "$repository/current" 1; }; then is_current || true; fi
    if [ "$confirmed" ]; then
        echo "current $confirmed"
        echo 'complete yes'
    elif [ -s "$repository/current" ]; then
        sed 's/^/current /' "$repository/current"
    elif [ -f "$repository/current" ]; then
        stat -c 'current %Y' "$repository/current"
    fi
    restorable=$(newest_restorable)
    echo "restorable $restorable"
    if [ "$restorable" ] && is_backup_unneeded "$restorable"; then echo 'unneeded yes'; fi
    if newest_is_incremental; then echo 'incremental yes'; fi
    if [ -z "$restorable" ] && [ "$(list_backups)" ]; then echo 'unreached yes'; fi
    print_labelled gap "$repository/gaps"
    if [ -e "$repository/anew" ] && [ "$(find "$repository/anew" -mtime -7 2>/dev/null)" ]; then echo anew yes; fi
    for name in failed untried unsound; do print_labelled "$name" "$repository/$name"; done
    if tests_fail; then echo "held $(held_backup)"; fi
    print_labelled conflict "$conflict"
    for folder in "$repository"/displaced/*; do if [ -d "$folder" ]; then echo "displaced ${folder##*/}"; fi; done
    print_labelled copied "$repository/offsite.copied"
    print_labelled sent "$repository/offsite.complete"
    print_stored_backup
    for name in lacking deleted; do print_labelled "$name" "$repository/offsite.$name"; done
    print_unsent
    print_labelled rival "$repository/offsite.rival"
    set -- "$repository"/offsite.failed-*
    if [ -e "$1" ]; then cat "$@" 2>/dev/null | sort -n | head -n 1 | sed 's/^/uncopied /'; fi
    disk_space "$repository" | sed 's/^/free /'
}

state() {  # with "alone": without a question to the primary, as for another cluster's repository
    if [ -z "${1:-}" ]; then
        is_current urgent || true
    elif [ -d "$wal" ] && type flock >/dev/null 2>&1 && ! flock -ns "$wal" true; then
        echo 'receiving yes'
    fi
    echo "place $repository"
    echo 'script 12'  # The number is the stored format that this script is for.
    if [ -f "$repository/fetching" ] || [ -z "$(find "$wal" "$backups" -type f 2>/dev/null | head -n 1)" ]; then echo 'empty yes'; fi
    former_histories | sed 's/^/former /'
    health checked
    print_catalogue "$repository"
    segment_size
    echo "text segment_size $size"
    cd "$repository"
    # Files may be renamed meanwhile, and a list that lacks one would show a gap. Each file appears in at least one of two passes.
    for _ in 1 2; do find wal abandoned -maxdepth 2 -type f -exec stat -c 'file %n %s %Y' {} + 2>/dev/null || true; done | sort -u
    find backups -mindepth 2 -maxdepth 2 \( -name 'base.tar.*' -o -name backup_manifest -o -name PG_VERSION \) \
        -exec stat -c 'file %n %s %Y' {} + 2>/dev/null || true
}
