# --- Reading WAL. PostgreSQL takes a damaged record for the end of the WAL, so a restore reads all of it first.

# Copies a segment, from any folder and compression, and sets was to whole, partial or short. The readable part of a
# damaged file is padded with zeros: the checksums of its records show how much of it is valid.
read_segment() {  # name, destination; returns 1 if there is none
    # The segment may be completed and compressed meanwhile, so the names are tried again, in the order of the renames.
    for form in .zst .gz '' .zst .gz .partial .partial.gz '' .zst .gz .damaged; do
        if read_file "$wal/$1$form" "$2"; then return; fi
    done
    for form in .zst .gz '' .partial .partial.gz .damaged; do
        for file in "$repository"/abandoned/*Z/"$1$form"; do :; done  # the newest
        if read_file "$file" "$2"; then return; fi
    done
    return 1
}

read_file() {
    if [ ! -s "$1" ]; then return 1; fi
    case $1 in *.partial*) was=partial ;; *) was=whole ;; esac
    if ! problem=$(unpack "$1" 2>&1 >"$2"); then
        if [ ! -e "$1" ]; then return 1; fi
        # Do not report damage if the destination is full.
        if ! head -c "$size" /dev/zero 2>/dev/null >"$2.room"; then refuse "no room for a segment in ${2%/*}: $problem"; fi
        rm "$2.room"
    fi
    if [ "$(stat -c %s "$2")" -ne "$size" ]; then
        if [ "$was" = partial ] && is_zero "$2" 0; then return 1; fi  # pg_receivewal has not filled it yet
        was=short
        truncate -s "$size" "$2"
    fi
}

# Reads the records from an LSN on, until the first transaction that ends after a time (UTC, as 2026-01-31T12:00:00.000000) or
# at an LSN; "-" is no limit. The segments are given as runs, TIMELINE:FIRST:LAST, with their numbers. Prints, if there is one:
#
#   stop LSN        where the last record begins that ends or prepares a transaction before the limit; if that is before
#                   the end of the backup, the last record of the backup
#   commit TIME     of the last commit before the limit
#   later LSN       where the first such record after the limit begins
#   end LSN         of the last valid record
#   damaged NAME    the segment with the first invalid record
scan() {  # LSN, the end of the backup or "-", time, LSN, runs
    begin=$1 consistent=$2 until_time=$3 until_lsn=$4
    shift 4
    begin_reading "$@"
    read_segments transactions
    printf '%s %s\n' commit "$commit" later "$later" end "$end" damaged "$damaged" | awk 'NF == 2'
    # PostgreSQL's target "immediate" needs one more record, which a quiet cluster may not have written.
    if [ "$consistent" != - ] && [ "$(position "${stop:-0/0}")" -lt "$(position "$consistent")" ]; then
        read_segments records_of_backup
    fi
    if [ "$stop" ]; then echo "stop $stop"; fi
}

begin_reading() {  # runs: lists their segments in the temporary folder work
    segment_size
    require_unpacker
    work=$(mktemp -d /tmp/haop.XXXXXX)
    trap 'exit 143' INT TERM PIPE
    trap 'kill "$ticker" 2>/dev/null || true; rm -rf "$work"' EXIT
    printf '%s\n' "$@" | awk -F : 'NF { for (number = $2; number <= $3; number++) printf "%s %.0f\n", $1, number }' >"$work/list"
}

read_segments() {  # the function that finds stop, commit and later in a batch of segments
    finder=$1 from=$begin stop='' commit='' later='' end='' damaged='' unread=0
    rm -f "$work"/0*
    while read -r of number; do
        # pg_waldump reads one timeline, and does not compare that of a page with the name of its file.
        read_segment "$(segment_name "$of" "$((number * size))")" "$work/$(segment_name 1 "$((number * size))")" || break
        last=$number kind=$was unread=$((unread + 1))
        if [ "$unread" -lt 8 ]; then continue; fi
        read_records
        if [ "$later$damaged" ]; then break; fi
        delete_read_segments
    done <"$work/list"
    if [ "$unread" -gt 0 ]; then read_records; fi
}

read_records() {  # of the segments that are in the folder
    unread=0
    read -r found_stop found_commit later <<FOUND
$($finder 2>/dev/null)
FOUND
    if [ "$found_stop" != - ]; then stop=$found_stop from=$found_stop; fi
    if [ "$found_commit" != - ]; then commit=$found_commit; fi
    if [ "$later" ]; then return; fi
    status=0
    dump_from "$from" --stats >"$work/statistics" 2>"$work/error" || status=$?
    if [ "$status" -gt 1 ]; then refuse "pg_waldump failed: $(cat "$work/error")"; fi
    reached=$(sed -n '1s|.* \([0-9A-F]*/[0-9A-F]*\):$|\1|p' "$work/statistics")
    end=${reached:-$from}
    invalid_page=
    if [ "$status" -ne 0 ] && [ "$reached" ]; then invalid_page=$(invalid_page_of_record "$(position "$end")"); fi
    invalid_from=${invalid_page:-$(position "$end")}
    if { [ "$status" -ne 0 ] && ! ends_in_zeros "$invalid_from"; } || [ "$kind" = short ]; then
        damaged=$(awk -v at="$((invalid_from / size))" -v last="$last" '$2 == (at > last ? last : at) { print $1 ":" $2 }' "$work/list")
        damaged=$(segment_name "${damaged%:*}" "$((${damaged#*:} * size))")
    fi
}

# Deletes the segments before the last complete record. The next ones are read from its beginning: pg_waldump fails where it
# finds no complete record, also if one record is merely longer than the batch.
delete_read_segments() {
    back=8192
    while [ "$(($(position "$end") - back))" -gt "$(position "$from")" ]; do
        found=$(dump_from "$(lsn_of "$(($(position "$end") - back))")" 2>/dev/null | sed -n 's|^rmgr: [^,]*,[^,]*, lsn: \([0-9A-F/]*\),.*|\1|p' | tail -n 1)
        if [ "$found" ]; then from=$found; break; fi
        back=$((back * 4))
    done
    for file in "$work"/0*; do
        if [ "$file" != "$work/$(segment_name 1 "$(position "$from")")" ]; then rm "$file"; else break; fi
    done
}

dump_from() {  # LSN, options
    start=$1
    shift
    "${bin}pg_waldump" "$@" --path "$work" --start "$start" "$(segment_name 1 "$(position "$start")")" "$(segment_name 1 "$((last * size))")"
}

# For awk: whether a line of pg_waldump ends or prepares a transaction; sets its description text, its time at, and its LSN begins.
# shellcheck disable=SC2016 # a program for awk
transaction_end='
    function is_transaction_end() {
        text = substr($0, index($0, "desc: ") + 6)
        if ($1 != "rmgr:" || text !~ /^(COMMIT|ABORT|PREPARE)/) return 0
        # The name of a prepared transaction may look like a time.
        if (match(text, /^PREPARE gid .*: [0-9][0-9][0-9][0-9]-/)) text = substr(text, RLENGTH - 4)
        if (!match(text, /[0-9]+-[0-9]+-[0-9]+ [0-9]+:[0-9]+:[0-9]+[.][0-9]+/)) return 0
        at = substr(text, RSTART, RLENGTH)
        begins = substr($0, index($0, "lsn: ") + 5, 18); sub(/,.*/, "", begins)
        return 1
    }
    function iso(moment) { sub(/ /, "T", moment); return moment }'

transactions() {
    dump_from "$from" --rmgr Transaction | awk -v time="$until_time" -v lsn="$until_lsn" "$position_of$transaction_end"'
        BEGIN { stop = commit = "-"; sub(/T/, " ", time); if (lsn != "-") limit = position(lsn) }
        is_transaction_end() {
            if ((time != "-" && at > time) || (limit && position(begins) >= limit)) { later = begins; exit }
            stop = begins
            if (text ~ /^COMMIT/) commit = at
        }
        END { print stop, iso(commit), later }'
}

records_of_backup() {
    dump_from "$from" | awk -v consistent="$consistent" "$position_of"'
        BEGIN { stop = "-" }
        $1 == "rmgr:" {
            begins = substr($0, index($0, "lsn: ") + 5, 18); sub(/,.*/, "", begins)
            if (position(begins) >= position(consistent)) { later = begins; exit }
            stop = begins
        }
        END { print stop, "-", later }'
}

# The received WAL ends after a record, or at a page boundary within a record. The rest of its segment is zeros.
ends_in_zeros() {  # the position of that end
    [ "$kind" = partial ] && [ "$(($1 / size))" -eq "$last" ] && is_zero "$work/$(segment_name 1 "$1")" "$(($1 % size))"
}

wal_numbers() {  # position, bytes, a type of od: prints the numbers that the WAL has there
    od -A n -v -w40 -t "$3" -j "$(($1 % size))" -N "$2" "$work/$(segment_name 1 "$1")" 2>/dev/null
}

# Follows the record that begins at a position over its pages, and prints the address of the first page with an invalid
# header. Prints nothing if the record itself is invalid. See XLogPageHeaderData in PostgreSQL's xlog_internal.h.
invalid_page_of_record() (  # position
    start=$1 page=$(($1 / 8192 * 8192))
    magic=$(($(wal_numbers "$(((start - 1) / size * size))" 2 u2)))
    cluster_header=$(wal_numbers "$(((start - 1) / size * size + 24))" 16 u4)  # system identifier, segment size, page size
    left=  # bytes of the record that are on later pages; empty until its length is read
    if [ "$page" -lt "$start" ]; then left=$(($(wal_numbers "$start" 4 u4) - (page + 8192 - start))) page=$((page + 8192)); fi
    while [ "${left:-1}" -gt 0 ]; do
        if [ "$((page / size))" -gt "$last" ]; then exit 0; fi
        if [ "$((page % size))" -eq 0 ]; then header=40 long=2; else header=24 long=0; fi
        read -r first timeline low high remaining <<HEADER
$(wal_numbers "$page" 20 u4)
HEADER
        flags=$((first >> 16))
        if [ "$((first & 0xffff))" -ne "$magic" ] || [ "$((flags & ~13))" -ne "$long" ] || [ "$timeline" -eq 0 ] ||
            [ "$((high << 32 | low))" -ne "$page" ] ||
            { [ "$long" -ne 0 ] && [ "$(wal_numbers "$((page + 24))" 16 u4)" != "$cluster_header" ]; }; then
            echo "$page"
            exit 0
        fi
        if [ -z "$left" ]; then
            left=$(wal_numbers "$((page + header))" 4 u4)
        elif [ "$((flags & 1))" -eq 0 ] || [ "$remaining" -ne "$left" ]; then
            exit 0  # the page does not continue the record
        fi
        left=$((left - (8192 - header))) page=$((page + 8192))
    done
)
