# --- The user's own server is idle while no WAL has arrived since a check that found nothing to do for a minute. The service then
# starts few programs and sessions. The first byte of new WAL ends that, and so does the end of the receiver.

idle=$HAOP_SECRETS/idle  # has the path of the segment that is being received
last_write=$HAOP_SECRETS/last_write  # has the modification time of that segment at the last check

is_idle() {  # starts no program
    [ -s "$idle" ] && { read -r idle_segment <"$idle"; } 2>/dev/null && is_unwritten "$idle_segment"
}

# shellcheck disable=SC3013 # dash and BusyBox have -nt
is_unwritten() { [ -f "$1" ] && [ -f "$last_write" ] && [ ! "$1" -nt "$last_write" ] && [ ! "$last_write" -nt "$1" ]; }  # a segment

# The segment must also be unwritten since the check before: times of files may have whole seconds.
begin_idle_check() {  # sets quiet_segment
    quiet_segment=
    if [ -z "$unmanaged" ]; then return; fi
    if [ -e "$idle" ]; then rm -f "$idle"; fi
    for newest_partial in "$wal"/*.partial; do :; done
    if is_unwritten "$newest_partial"; then
        quiet_segment=$newest_partial
    else
        touch -r "$newest_partial" "$last_write" 2>/dev/null || true
    fi
}

can_wait_a_minute() { names_can_wait "$1" "$2" 60 && has_room 2>/dev/null; }  # the primary's timeline and flushed LSN

needs_no_check() {  # `health` has confirmed the archive
    is_idle && is_recent "$repository/current" 1 && read -r _ timeline written <"$repository/current" &&
        can_wait_a_minute "$timeline" "$written"
}

end_idle_check() {  # after is_current has succeeded
    if [ "$quiet_segment" ] && can_wait_a_minute "$timeline" "$written"; then echo "$quiet_segment" >"$idle"; fi
}
