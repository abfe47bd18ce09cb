# --- Saving WAL in $PGDATA.discarded before it is removed from pg_wal.

name_saved_wal() {  # timeline, from, to, suffix: gives the segments in $discarded/.making their final folder name, set in kept
    kept=$discarded/$1-$(printf '%s-%s' "$2" "$3" | tr / _)-$(date -u +%Y%m%dT%H%M%SZ)${4:-}
    rm -rf "$kept"
    mv "$discarded/.making" "$kept"
    log_line LOG "WAL that only $HAOP_NODE has, from $2 to $3 of timeline $1, is kept in $kept"
}

copy_segments() {
    rm -rf "$discarded/.making"
    for name in $segments; do
        if ! why=$({ mkdir -p "$discarded/.making" && cp "$PGDATA/pg_wal/$name" "$discarded/.making/$name"; } 2>&1); then
            rm -rf "$discarded/.making"
            refuse "cannot save the WAL that only $HAOP_NODE has, so nothing is discarded: $why"
        fi
    done
}

# Copies the WAL that only this node has, before it is discarded. Sets kept, its folder, and damaged, as find_end.
save_diverged_wal() {  # this node's timeline
    kept='' damaged=''
    if [ -z "$(control_value "$PGDATA" 'Bytes per WAL segment')" ]; then
        log_line WARNING "the control file is unreadable: WAL that only $HAOP_NODE has cannot be saved"
        return
    fi
    read_history
    find_fork "$1"
    if [ -z "$fork" ] || ! list_segments; then return; fi
    find_end
    if [ "$(position "$to")" -le "$(position "$fork")" ] || [ "$(cat "$saved" 2>/dev/null)" = "$1 $fork $to" ]; then return; fi
    copy_segments
    name_saved_wal "$1" "$fork" "$to"
    flush "$discarded"
    echo "$1 $fork $to" >"$saved" || true
}

note_recovery_as_saved() {  # crash recovery has added only checkpoints, which the next attempt need not save
    ended=$(control_value "$PGDATA" 'Latest checkpoint location')
    echo "$mine $fork $(end_of_wal "$mine" "$ended" "$(lsn_of "$(($(position "$ended") + 8192))")")" >"$saved" || true
}

# Recovery replays a segment of an older timeline to its end, even after the point where the primary left that timeline,
# and then streams without an error. So the segment is truncated at that point; later records are kept beside the
# data directory.
truncate_at_forks() {
    size=$(control_value "$PGDATA" 'Bytes per WAL segment')
    printf '%s\n' "$history" | forks | while read -r timeline lsn; do
        at=$(position "$lsn")
        file=$(segment_name "$timeline" "$at") offset=$((at % size))
        if [ ! -f "$PGDATA/pg_wal/$file" ]; then continue; fi
        if [ "$(tail -c "+$((offset + 1))" "$PGDATA/pg_wal/$file" | tr -d '\000' | head -c 1 | wc -c)" -eq 0 ]; then continue; fi
        save_rest_of_segment "$timeline" "$lsn" "$file" "$((at - offset))"
        truncate_segment "$PGDATA/pg_wal/$file" "$offset"
    done
}

# Saves nothing if the rest is only a torn record, or the old pages of a recycled segment.
save_rest_of_segment() {  # timeline, LSN of the fork, name of the segment, its position
    to=$(end_of_wal "$1" "$2" "$(lsn_of "$(($4 + size))")")
    if [ "$(position "$to")" -le "$(position "$2")" ] && ! continues_after_end "$1" "$PGDATA/pg_wal/$3" "$4"; then return; fi
    rm -rf "$discarded/.making"
    mkdir -p "$discarded/.making"
    cp "$PGDATA/pg_wal/$3" "$discarded/.making/$3"
    name_saved_wal "$1" "$2" "$to"
}

truncate_segment() {  # file, bytes to keep: replaces the file atomically
    head -c "$2" "$1" >"$PGDATA.cut"
    dd if=/dev/zero of="$PGDATA.cut" bs=1 seek="$((size - 1))" count=1 conv=notrunc 2>/dev/null
    flush "$PGDATA.cut"
    mv "$PGDATA.cut" "$1"
}

# PostgreSQL recovers up to damaged WAL and continues without an error, as if its WAL had ended there. The rest is saved
# before, and deleted afterwards, because the next crash recovery would find it again.
save_damaged_wal() {
    if was_shut_down_cleanly; then return; fi
    own=" $mine " fork=$(control_value "$PGDATA" "Latest checkpoint's REDO location")
    if ! list_segments; then return; fi
    find_end
    if [ -z "$damaged" ]; then return; fi
    refuse_if_peer_has_more
    if ! ls -d "$discarded/$mine-$(printf '%s' "$damaged" | tr / _)"-*-lost >/dev/null 2>&1; then  # only once
        fork=$damaged
        list_segments
        copy_segments
        name_saved_wal "$mine" "$damaged" "$to" -lost
        flush "$discarded"
    fi
    log_line WARNING "WAL, $damaged to $to, is missing: it is damaged, and its transactions are lost"
    unseal
    if run_crash_recovery; then delete_after_end; else printf '%s\n' "$result"; fi
}

# Refuses to start as the primary if a standby has received the damaged WAL. After a power failure it may still be
# starting.
refuse_if_peer_has_more() {
    tries=0
    while read -r name host port; do
        if [ -z "$name" ] || [ "$name" = "$HAOP_NODE" ]; then continue; fi
        until has=$(sql "$host" "$port" "$HAOP_MONITOR_USER" \
            'SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())' 2>/dev/null) || [ "$tries" -ge 15 ]; do
            tries=$((tries + 1))
            sleep 1
        done
        if [ "$has" ] && [ "$(position "$has")" -gt "$(position "$damaged")" ]; then
            refuse "its WAL is damaged at $damaged, but $name has newer WAL: haop failover"
        fi
    done <<NODES
$nodes
NODES
}

delete_after_end() {  # deletes WAL after the last record, which is a checkpoint after a clean shutdown
    last=$(control_value "$PGDATA" 'Latest checkpoint location')
    at=$(($(position "$last") / size * size))
    end=$(position "$(end_of_wal "$mine" "$last" "$(lsn_of "$((at + 2 * size))")")")
    if [ "$end" -lt "$(position "$last")" ]; then return; fi  # the end is unknown
    while file=$PGDATA/pg_wal/$(segment_name "$mine" "$at"); [ -f "$file" ]; do
        if [ "$at" -ge "$end" ]; then
            rm "$file"
        elif [ "$((end - at))" -lt "$size" ]; then
            truncate_segment "$file" "$(((end - at + 8191) / 8192 * 8192))"
        fi
        at=$((at + size))
    done
    flush "$PGDATA"
}
