# --- Reading the segments in pg_wal: where the WAL ends, and whether it is damaged.

# Runs pg_waldump from a position to the next missing segment at most. Without the name of a segment, pg_waldump would
# read the segment size from any file of the folder, and fail on a preallocated one.
waldump() (  # timeline, position, options; it ends at the LSN in wal_limit, if that is set
    timeline=$1 from=$2 final=$2
    shift 2
    while [ -f "$PGDATA/pg_wal/$(segment_name "$timeline" "$((final + size))")" ]; do final=$((final + size)); done
    if [ "${wal_limit:-}" ] && [ "$(position "$wal_limit")" -le "$(((final / size + 1) * size))" ]; then
        final=$(($(position "$wal_limit") - 1))  # pg_waldump reads nothing unless the end is in the last segment
        set -- "$@" -e "$wal_limit"
    fi
    "${bin}pg_waldump" "$@" -p "$PGDATA/pg_wal" -s "$(lsn_of "$from")" \
        "$(segment_name "$timeline" "$from")" "$(segment_name "$timeline" "$final")" 2>/dev/null
)

has_record() {  # timeline, position: whether a complete record begins there, or is the next
    waldump "$1" "$2" -q -n 1 >/dev/null
}

# Prints the end of the last complete record, or the start if no complete record follows it. Prints the limit if the end
# is later, or unknown: a segment is missing or unreadable, or pg_waldump has crashed.
end_of_wal() (  # timeline, LSN to start at, limit
    start=$(position "$2") status=0 end=
    statistics=$(waldump "$1" "$start" --stats) || status=$?
    # 1: pg_waldump has stopped at an invalid record or page. 0: it has read all segments up to a missing one.
    if [ "$status" -eq 1 ]; then
        end=$(printf '%s\n' "$statistics" | sed -n 's|^WAL statistics between [0-9A-F/]* and \([0-9A-F/]*\):$|\1|p')
        if [ -z "$end" ] && ! has_record "$1" "$start" && cat "$PGDATA/pg_wal/$(segment_name "$1" "$start")" >/dev/null 2>&1; then
            end=$2
        fi
    fi
    if [ -z "$end" ] || [ "$(position "$end")" -gt "$(position "$3")" ]; then end=$3; fi
    lsn_of "$(position "$end")"
)

# The addresses of a segment's valid pages: a page header has the page's address, and old pages in a recycled segment
# have another one. od skips repeated empty pages. Some versions of awk read a number with a leading 0 as octal.
valid_pages() {  # file, position of the segment, bytes to check
    od -A d -t u8 -w8192 -N "$3" "$1" |
        awk -v at="$2" '{ offset = $1; sub(/^0+/, "", offset) } $3 == at + offset { printf "%.0f\n", $3 }'
}

# The same for a whole segment. od takes most of a second to format a recycled one, so it gets only the addresses.
valid_pages_of_segment() {  # file, position of the segment
    if ! command -v basenc >/dev/null; then valid_pages "$1" "$2" "$size"; return; fi  # BusyBox
    basenc --base16 -w 16384 "$1" | awk '{ print substr($0, 17, 16) }' | basenc --base16 -d | od -v -A n -t u8 -w8 |
        awk -v at="$2" '$1 == at + (NR - 1) * 8192 { printf "%.0f\n", $1 }'
}

# Whether a segment's first page has a wrong address, segment size or magic number. No magic number at all is the work
# of erase_record_at_fork.
has_damaged_header() {  # file, position of the segment, position of a valid page in it
    if [ -z "$(valid_pages "$1" "$2" 8192)" ] || [ "$(($(od -A n -t u4 -j 32 -N 4 "$1")))" -ne "$size" ]; then return; fi
    magic=$(($(od -A n -t u2 -N 2 "$1")))
    [ "$magic" -ne 0 ] && [ "$magic" -ne "$(($(od -A n -t u2 -j "$(($3 - $2))" -N 2 "$1")))" ]
}

# Whether a valid record follows after the end of the WAL. A server writes in order, so the WAL in between is damaged.
# Valid pages are not enough: a killed server may have started a long record. But they must do after a damaged segment
# header, behind which pg_waldump reads no record. Sets to, the end of the last page.
continues_after_end() {  # timeline, file of the last segment, its position
    beyond=$(valid_pages_of_segment "$2" "$3" | awk -v end="$(position "$to")" '$1 >= end')
    if [ -z "$beyond" ]; then return 1; fi
    last_page=$(printf '%s\n' "$beyond" | tail -n 1)
    if has_damaged_header "$2" "$3" "$last_page"; then to=$(lsn_of "$((last_page + 8192))"); return; fi
    # The first pages may all belong to one long record, which ends at an invalid page.
    after_gap=$(printf '%s\n' "$beyond" | awk 'NR > 1 && $1 != last + 8192 { gap = 1 } gap && count++ < 4; { last = $1 }')
    for page in $(printf '%s\n' "$beyond" | sed 4q) $after_gap $(printf '%s\n' "$beyond" | tail -n 4); do
        if has_record "$1" "$page"; then to=$(lsn_of "$((last_page + 8192))"); return; fi
    done
    false
}

# Sets segments, the names of this node's own segments since the fork, and size, begin, last, last_file and
# last_timeline for find_end. Fails if there are no such segments.
list_segments() {
    segments='' last='' last_timeline='' waiting=''
    size=$(control_value "$PGDATA" 'Bytes per WAL segment')
    for file in "$PGDATA/pg_wal"/????????????????????????; do
        name=${file##*/}
        case $name in *[!0-9A-F]*) continue ;; esac
        timeline=$((0x${name%????????????????})) within=${name#????????}
        number=$((0x${within%????????} * (0x100000000 / size) + 0x${within#????????}))
        case $own in *" $timeline "*) ;; *) continue ;; esac
        if [ "$number" -lt "$(($(position "$fork") / size))" ]; then continue; fi
        waiting="$waiting $name"  # a damaged segment is kept, too, if a valid one follows
        if [ -z "$(valid_pages "$file" "$((number * size))" 131072)" ]; then continue; fi
        segments=$segments$waiting waiting=''
        if [ "$timeline" != "$last_timeline" ]; then begin=$((number * size)) last_timeline=$timeline; fi
        last=$((number * size)) last_file=$file
    done
    [ "$last" ]
}

# Sets to, the end of the WAL in these segments, and damaged, the start of damaged WAL, or empty.
find_end() {
    if [ "$begin" -lt "$(position "$fork")" ]; then begin=$(position "$fork"); fi
    to=$(end_of_wal "$last_timeline" "$(lsn_of "$begin")" "$(lsn_of "$((last + size))")")
    damaged=$to
    continues_after_end "$last_timeline" "$last_file" "$last" || damaged=''
}

# A promotion copies the current segment to the new timeline, and PostgreSQL removes segments only by their position: on
# a quiet cluster each failover would add 16 MB. The newer copies have all that the older ones have, but a WAL sender
# opens the copy that follows its receiver's timeline. So the newest ones stay, and all while a receiver is away.
remove_superseded_segments() {
    superseded=$(find "$PGDATA/pg_wal/" -maxdepth 1 | sed -n 's|.*/\([0-9A-F]\{24\}\)$|\1|p' | sort -r |
        awk -v ancestors="$(printf '%s\n' "$history" | awk '$1 ~ /^[0-9]+$/ { printf "%08X ", $1 }')" '
            index(ancestors, substr($0, 1, 8) " ") && ++copies[substr($0, 9)] > 3')
    if [ -z "$superseded" ]; then return; fi
    # Right after a promotion the others may not have connected yet.
    if [ "$primary_serves_all" != t ] && [ "$(query_primary "$HAOP_MONITOR_USER" "SELECT $all_receive")" != t ]; then return; fi
    for name in $superseded; do
        if [ -e "$PGDATA/pg_wal/archive_status/$name.ready" ]; then continue; fi
        rm -f "$PGDATA/pg_wal/$name" "$PGDATA/pg_wal/archive_status/$name.done"
    done
}

segments_between() {  # folder, LSN, LSN: the files from the segment of the first LSN up to that of the second, without it
    low=$(segment_name 0 "$(position "$2")") high=$(segment_name 0 "$(position "$3")")
    find "$1/" -maxdepth 1 | awk -F / -v low="${low#????????}" -v high="${high#????????}" '
        { number = "x" substr($NF, 9) }  # the letter makes awk compare texts
        length($NF) == 24 && $NF !~ /[^0-9A-F]/ && number >= "x" low && number < "x" high { print $NF }'
}
