# --- The journal of a line says who writes to it, and holds the WAL of the segment that is not complete yet.
#
# An entry is the object journal/BATCH/NUMBER-TIME-TOKEN-ROLE. If its name goes on with -SEGMENT-OFFSET.gz, it is a piece: the
# bytes of that segment from OFFSET on. BATCH is the time at which the folder was begun. Each batch begins its segment at
# offset 0, so that only the newest batch is ever read, and one request lists it. Times are seconds since 1970.

batch_size=360
entry_pattern='[0-9]{6}-[0-9]{10}-[0-9a-f]{8}-(production|rehearsal)'

list_batches() {  # the path of a line, a file for the result; the newest first
    list_store --dirs-only "${1}journal" >"$2.all" && sed -n 's|^\([0-9]\{10\}\)/$|\1|p' "$2.all" | sort -r >"$2"
}

list_batch() {  # the path of a line, a batch: prints BATCH/ENTRY SIZE DATE TIME for each entry, the oldest first
    list_objects "${1}journal/$2" >"$state/entries" || return 1
    grep -E "^$entry_pattern" "$state/entries" | grep -vE "$unfinished " | sed "s|^|$2/|" | sort
}

list_newest_batch() {  # the path of a line
    list_batches "$1" "$state/batches" || return 1
    while read -r candidate; do
        list_batch "$1" "$candidate" >"$state/batch" || return 1
        if [ -s "$state/batch" ]; then cat "$state/batch"; return; fi
    done <"$state/batches"
}

# The field separator takes the leading zeros, with which BusyBox's awk would read the number as octal.
last_entry() {  # the path of a line, the batch that was its newest: prints BATCH NUMBER TIME TOKEN, unless there is no journal
    : >"$state/journal"
    if [ "$2" ]; then list_batch "$1" "$2" >"$state/journal" || return 1; fi
    if ! tail -n 1 "$state/journal" | awk -F '/0*|-' -v full="$batch_size" '{ has_room = $2 + 0 < full } END { exit !has_room }'; then
        list_newest_batch "$1" >"$state/journal" || return 1
    fi
    tail -n 1 "$state/journal" | awk -F '/0*|-' '{ print $1, $2 + 0, $3, $4 }'
}

begin_batch() {
    batch=$((${batch:-0} + 1)) entries=0
    if [ "$batch" -lt "$(date +%s)" ]; then batch=$(date +%s); fi
    rm -f "$state"/sent.*
}

write_entry() {  # with a piece: its file, and the end of its name
    if [ -z "$batch" ]; then begin_batch; fi
    if [ "${HAOP_REHEARSAL:-}" = yes ]; then role=rehearsal; else role=production; fi
    next=$(random)
    # After a power failure, a token that was not recorded would look like that of another cluster.
    write_status line "$line $born $token $next" || return 1
    sync "$repository/offsite.line" "$repository" 2>/dev/null || true
    : >"$state/entry"
    upload "${1:-$state/entry}" "${here}journal/$batch/$(printf '%06d-%010d' "$((entries + 1))" "$(date +%s)")-$next-$role${2:-}" || return 1
    token=$next entries=$((entries + 1))
    write_status entry "$line $batch $entries" || true
    touch "$state/announced"
}

# pg_receivewal fills a file with zeros before it writes WAL to it, and no page of WAL begins with zeros.
used_pages() {  # a partial segment: prints how many pages of 8 KiB have WAL
    low=0 high=$(($(stat -c %s "$1") / 8192))
    while [ "$low" -lt "$high" ]; do
        middle=$(((low + high) / 2))
        case $(od -An -tx1 -j "$((middle * 8192))" -N 2 "$1") in *[1-9a-f]*) low=$((middle + 1)) ;; *) high=$middle ;; esac
    done
    echo "$low"
}

read_partial() {  # a partial segment: copies its WAL to $state/partial
    pages=$(used_pages "$1") || return 1
    for _ in 1 2 3; do  # a page that is read while it is written may have a hole
        dd if="$1" of="$state/partial" bs=8192 count="$pages" 2>/dev/null || return 1
        if dd if="$1" bs=8192 count="$pages" 2>/dev/null | cmp -s - "$state/partial"; then break; fi
    done
}

# Compares $state/partial with $state/sent.SEGMENT, which is what the journal has. A receiver that starts again writes the
# same bytes again, but after a crash the primary may send other WAL for the same position.
first_new_byte() {  # a segment: prints an offset, unless nothing is new
    offset=0
    if [ -f "$state/sent.$1" ]; then
        offset=$(cmp -l "$state/sent.$1" "$state/partial" 2>/dev/null | awk '{ print $1 - 1; exit }')
        offset=${offset:-$(stat -c %s "$state/sent.$1")}
    fi
    if [ "$(tail -c "+$((offset + 1))" "$state/partial" | tr -d '\000' | head -c 1 | wc -c)" -gt 0 ]; then echo "$offset"; fi
}

write_piece() {  # a segment, and the offset of its new bytes in $state/partial; both may be empty
    if [ "$entries" -ge "$batch_size" ]; then
        if [ -z "$2" ] && [ -f "$state/sent.$1" ]; then mv "$state/sent.$1" "$state/partial" || return 1; fi
        begin_batch
        set -- "$1" "$(first_new_byte "$1")"
    fi
    if [ -z "$2" ]; then write_entry; return; fi
    tail -c "+$(($2 + 1))" "$state/partial" | gzip -1 >"$state/piece" && write_entry "$state/piece" "-$1-$2.gz" || return 1
    rm -f "$state"/sent.*
    mv "$state/partial" "$state/sent.$1"
}

join_pieces() {  # a folder with the pieces of one segment, the .gz file to make of them
    : >"$state/joined"
    for piece in "$1"/*.gz; do
        offset=${piece##*-}
        truncate -s "${offset%.gz}" "$state/joined" && gzip -dc "$piece" >>"$state/joined" || return 1
    done
    mkdir -p "${2%/*}"
    # xlp_seg_size of the first page. A missing piece leaves zeros before further WAL, which a restore reports as damage.
    size=$(od -An -tu4 -j 32 -N 4 "$state/joined" | tr -d ' ')
    truncate -s "$((size > 0 ? size : 16777216))" "$state/joined" && gzip -1 <"$state/joined" >"$2" && touch -r "$piece" "$2"
}
