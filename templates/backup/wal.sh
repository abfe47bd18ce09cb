# --- wal/ has one history, that of the current primary. WAL of other histories is moved to abandoned/.

# Prints each timeline and its end, the oldest first. After a recovery along a timeline to a position before it began, the
# history lists an end of its parent that was never reached, and that timeline itself has no WAL.
timeline_chain() {  # timeline, the text of its history
    printf '%s\n%s -\n' "$2" "$1" | awk "$position_of"'
        $1 ~ /^[0-9]+$/ { name[++count] = $1; end[count] = $2 }
        END {
            for (at = count - 2; at > 0; at--) if (position(end[at]) > position(end[at + 1])) end[at] = end[at + 1]
            for (at = 1; at <= count; at++) if (at == 1 || end[at] != end[at - 1]) print name[at], end[at]
        }'
}

next_position() {  # where pg_receivewal will resume: after the newest complete segment; nothing if there is no file
    newest=$(segments | tail -n 1)
    if [ -z "$newest" ]; then return; fi
    digits=${newest%.partial} digits=${digits#????????}
    number=$((0x${digits%????????} * (0x100000000 / size) + 0x${digits#????????}))
    case $newest in *.partial) ;; *) number=$((number + 1)) ;; esac
    printf '%s' "$((number * size))"
}

# pg_receivewal resumes at the newest file, so an empty partial segment sets its start.
start_receiving_at() {  # timeline, position; the parent timeline, if this one forks at that position
    if [ "$1" -gt 1 ]; then
        save_history "$1" || return 1
    fi
    : >"$wal/.partial"
    # Copy the WAL before the fork: a restore reads it from the new timeline's segment, which is not received yet.
    if [ "${3:-}" ] && read_segment "$(segment_name "$3" "$2")" "$wal/.partial"; then
        truncate -s "$(($2 % size))" "$wal/.partial" && truncate -s "$size" "$wal/.partial" && flush "$wal/.partial" || return 1
    fi
    mv "$wal/.partial" "$wal/$(segment_name "$1" "$2").partial"
}

save_history() {  # timeline
    text=$(history_of "$1") && [ "$text" ] && printf '%s\n' "$text" | write_file "$wal/$(printf '%08X' "$1").history"
}

# Reads paths of segments, and prints those that are "in" a chain of timelines, or "outside" of it.
select_segments() {  # in or outside, the chain
    { printf '%s\n' "$2"; cat; } | awk -v side="$1" -v size="$size" "$position_of"'
        !/^\// { end[$1] = $2; next }
        {
            name = $0; sub(/.*\//, "", name)
            timeline = number(substr(name, 1, 8)); begins = number(substr(name, 9, 8)) * 4294967296 + number(substr(name, 17, 8)) * size
            if ((timeline in end && (end[timeline] == "-" || begins < position(end[timeline]))) == (side == "in")) print
        }'
}

# History files stay: a timeline's number must not be reused, and a restore may target that timeline.
move_to_abandoned() {  # a chain, a folder: moves the segments that are outside of it
    find "$wal" -maxdepth 1 -type f -name '[0-9A-F]*' ! -name '*.history' | select_segments outside "$1" | while read -r file; do
        mkdir -p "$2" && mv "$file" "$2/" || exit 1
        notify_offsite aside "${file##*/}"
    done
}

restore_abandoned() {  # a chain: a restore may continue a history that an earlier restore has abandoned
    find "$repository"/abandoned/*Z -type f -name '[0-9A-F]*' 2>/dev/null | sort -r | select_segments in "$1" | while read -r file; do
        # Never overwrite a segment: in format 2 these folders also have WAL that a primary has lost.
        place=$wal/$(basename "$file" | cut -c -24)
        if ! stored_path "$place" >/dev/null && ! stored_path "$place.partial" >/dev/null; then mv "$file" "$wal/" || exit 1; fi
    done
}

backups_outside() {  # a chain: the paths of the backups that do not end in it
    { printf '%s\n' "$1"; cat "$backups"/*.info 2>/dev/null || true; } | awk -v folder="$backups" "$position_of"'
        NF == 2 { end[$1] = $2 }
        NF == 7 && !($3 in end && (end[$3] == "-" || position($5) <= position(end[$3]))) { print folder "/" $1 }'
}

abandon_other_histories() {  # marks backups and moves WAL that are not in the primary's history
    backups_outside "$wanted" | while read -r backup; do
        if [ ! -e "$backup.left" ]; then echo "${ours% *}" | write_file "$backup.left" || exit 1; fi
    done || return 1
    aside=$repository/abandoned/$(timestamp_ago 0)
    move_to_abandoned "$wanted" "$aside" || return 1
    if [ -d "$aside" ]; then log_line WARNING "the archive has WAL that is not in the history of timeline $timeline: it is kept in $aside"; fi
}

follow_primary_history() {  # makes the archive's history that of the primary
    newest=$(segments | cut -c -8 | sort | tail -n 1)
    if [ -z "$newest" ]; then return; fi
    wanted=$(timeline_chain "$timeline" "$history")
    if [ "$((0x$newest))" -eq "$timeline" ]; then
        # The history file may be damaged, or lost in a power failure.
        if [ "$history" != "$(cat "$wal/$newest.history" 2>/dev/null)" ]; then save_history "$timeline" || return 1; fi
        save_lost_wal
        return
    fi
    abandon_other_histories && restore_abandoned "$(printf '%s\n' "$wanted" | sed '$d')" || return 1
    # The newest timeline that remains in the archive, its end, and the next one.
    newest=$(segments | cut -c -8 | sort | tail -n 1)
    read -r last left next <<NEXT
$(printf '%s\n' "$wanted" | awk -v here="$((0x${newest:-0}))" '$1 <= here { last = $0; next } last { print last, $1; exit }')
NEXT
    reached=$(next_position)
    # Else pg_receivewal first has to receive the rest of the old timeline.
    if [ "$next" ] && [ "${reached:-0}" -ge "$(($(position "$left") / size * size))" ]; then
        start_receiving_at "$next" "$(position "$left")" "$last"
    fi
}

# A primary that has lost the end of its WAL, as in a power failure, writes other WAL in its place. WAL that only the archive
# has is saved: complete segments at once; pg_receivewal overwrites the last one, so `tend` compares it with a copy.
save_lost_wal() {
    kept=$(($(position "$written") / size * size))
    if ! stored_path "$wal/$(segment_name "$timeline" "$kept")" >/dev/null; then kept=$((kept + size)); fi
    aside=$repository/abandoned/$(timestamp_ago 0)-lost
    move_to_abandoned "$(seq "$((timeline - 1))" | sed 's/$/ -/'; echo "$timeline $(lsn_of "$kept")")" "$aside" || return 1
    if [ -d "$aside" ]; then
        log_line WARNING "timeline $timeline of the primary ends at $written: what the archive has after that is kept in $aside"
        backups_outside "$(printf '%s\n' "$wanted" | sed "s|-\$|$written|")" | while read -r backup; do
            if [ -e "$backup.left" ]; then continue; fi
            echo "timeline $timeline of the primary ends at $written, before the end of this backup" | write_file "$backup.unusable"
        done
        if [ -f "$repository/points" ]; then
            awk -v end="$written" -v timeline="$timeline" "$position_of"'
                $4 != timeline || position($1) <= position(end)' "$repository/points" | write_file "$repository/points"
        fi
    fi
    partial=$wal/$(segment_name "$timeline" "$(position "$written")").partial
    if [ -s "$partial" ]; then
        compare_received || true  # A receiver that has ended early may have overwritten what only the earlier copy has.
        mkdir -p "$received" && cp "$partial" "$received/"
    fi
}

compare_received() {
    for before in "$received"/*; do
        if [ ! -f "$before" ]; then continue; fi
        now=$wal/${before##*/}
        if [ ! -f "$now" ]; then now=${now%.partial}; fi
        differs=$(cmp "$before" "$now" 2>/dev/null | sed 's/.*differ: [a-z]* \([0-9]*\),.*/\1/')
        if [ -z "$differs" ] && is_recent "$before" 1; then continue; fi  # The receiver may not have got there yet.
        if [ "$differs" ] && ! is_zero "$before" "$((differs - 1))"; then
            if is_zero "$now" "$((differs - 1))"; then continue; fi  # not received again yet
            aside=$repository/abandoned/$(timestamp_ago 0)-lost
            mkdir -p "$aside" && mv "$before" "$aside/" || return 1
            log_line WARNING "the primary has lost WAL: what the archive had of segment ${now##*/} is kept in $aside"
        fi
        rm -f "$before"
    done
}

ensure_slot() {  # sets reserved and reserved_timeline, the slot's restart LSN and timeline
    if [ "$unmanaged" ]; then  # the receiver has no slot: after a gap the archive goes on at the end of the WAL
        reserved=$written reserved_timeline=$timeline
        return
    fi
    for _ in 1 2; do
        answer=$(primary_command "READ_REPLICATION_SLOT $slot") || return 1
        read -r kind reserved reserved_timeline <<ANSWER
$answer
ANSWER
        if [ "$reserved" ]; then return; fi
        if [ "$kind" ]; then primary_command "DROP_REPLICATION_SLOT $slot" >/dev/null || return 1; fi  # the slot is invalidated
        primary_command "CREATE_REPLICATION_SLOT $slot PHYSICAL RESERVE_WAL" >/dev/null || return 1
    done
    return 1
}

# The primary may no longer have the WAL that comes next: the archive was disconnected for too long.
skip_gap() {
    next=$(next_position)
    if [ -z "$next" ] || [ "$next" -ge "$(position "$reserved")" ]; then return; fi
    newest=$(segments | tail -n 1)
    wanted=$(segment_name "$((0x${newest%"${newest#????????}"}))" "$next")
    found=$(query_primary "SELECT count(*) FROM pg_ls_waldir() WHERE name = '$wanted'") || return 1
    if [ "$found" -gt 0 ]; then return; fi
    log_line WARNING "the primary no longer has the WAL from $(lsn_of "$next") to $reserved: no restore to that time is possible"
    start_receiving_at "$reserved_timeline" "$(position "$reserved")" || return 1
    rm -f "$repository/checked"  # the schedule takes a backup at once
}

# pg_receivewal ignores compressed files, but needs the newest segment to find where to resume.
unpack_newest() {
    newest=$(segments | tail -n 1)
    if [ -z "$newest" ] || [ -f "$wal/$newest" ]; then return; fi
    file=$(stored_path "$wal/$newest")
    unpack "$file" | write_file "$wal/$newest" && touch -r "$file" "$wal/$newest" || return 1
    if [ "$(stat -c %s "$wal/$newest")" != "$size" ]; then  # the primary sends it again, if it can
        mv "$wal/$newest" "$wal/${newest%.partial}.damaged" && : >"$wal/${newest%.partial}.partial" || return 1
    fi
    rm "$file"
}

prepare() {  # prepares the archive so that streaming can start; returns 1 if there is no primary, or a step failed
    identify_primary && has_room || return 1
    size=$(primary_command 'SHOW wal_segment_size') || return 1
    size=$(($(printf '%s' "$size" | sed 's/MB$/ * 1048576/; s/GB$/ * 1073741824/')))
    claim_repository || return 1
    if [ "$size" != "$(cat "$repository/segment_size" 2>/dev/null)" ]; then echo "$size" | write_file "$repository/segment_size" || return 1; fi
    # pg_receivewal fills a new file with zeros before it writes to it, and refuses one that it has not filled.
    find "$wal" -name '0*.partial' -size +0c ! -size "${size}c" -exec sh -c 'for file; do rm "$file" && : >"$file"; done' - {} + || return 1
    ensure_slot && unpack_newest && follow_primary_history && skip_gap && unpack_newest
}
