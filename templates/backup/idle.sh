# --- The user's own server is idle while no WAL has arrived since a check that found nothing to do for a minute. The service then
# starts few programs and sessions. The first byte of new WAL ends that, and so does the end of the receiver.

idle=$HAOP_SECRETS/idle  # a link to the segment that is being received
last_write=$HAOP_SECRETS/last_write  # has the modification time of that segment at the last check
ran_schedule=$HAOP_SECRETS/ran_schedule  # tells repeat_tend that the schedule is next due in a minute

note_schedule() { if [ "$unmanaged" ]; then true >"$ran_schedule" || true; fi; } 2>/dev/null

is_idle() { is_unwritten "$idle"; }  # starts no program

# shellcheck disable=SC3013 # dash and BusyBox have -nt
is_unwritten() { [ -f "$1" ] && [ -f "$last_write" ] && [ ! "$1" -nt "$last_write" ] && [ ! "$last_write" -nt "$1" ]; }  # a segment

# The segment must also be unwritten since the check before: times of files may have whole seconds.
begin_idle_check() {  # sets quiet_segment
    quiet_segment=
    if [ -z "$unmanaged" ]; then return; fi
    if [ -L "$idle" ]; then rm -f "$idle"; fi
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
    if [ "$quiet_segment" ] && can_wait_a_minute "$timeline" "$written"; then ln -sf "$quiet_segment" "$idle"; fi
}

# Another program may fill the disk of an idle server. So the check waits only for as long as the fastest disk needs to fill
# the room, and for ten seconds at most, because space can be allocated without writing it.
fastest_disk=4000000000  # bytes a second

keeps_room() {  # is called each second
    seconds_of_room=$((${seconds_of_room:-0} - 1))
    if [ "$seconds_of_room" -gt 0 ] && is_idle; then return; fi
    has_room 2>/dev/null || return 1
    seconds_of_room=$((${room:-0} / fastest_disk < 10 ? ${room:-0} / fastest_disk : 10))
}

# Prints a line every so many seconds, until nobody reads. A loop that waits for these lines starts no program, which is most
# of what an idle service costs. Only bash and BusyBox can do that, so the reader sleeps if the lines end.
print_ticks() {  # seconds; replaces its shell
    # shellcheck disable=SC2016 # for that shell
    exec "$(command -v bash || echo sh)" -c 'exec 3<> <(:) && while read -r -t "$0" _ <&3; [ "$?" -ne 2 ] && echo; do :; done' "$1" 2>/dev/null
}
