# --- A server that haop does not manage: the container of `haop protect`. Any start may give it another address, and other
# data. So haop compares its WAL with the end of the archive, and only then tells this service where the server is.

server_file=$HAOP_SECRETS/server  # in memory: after a start of this service, the repository may be another one

server() {  # ADDRESS PORT START_TIME WAL_SENDER_TIMEOUT; without arguments: there is no server to connect to
    echo "$*" | write_file "$server_file"
    if [ "$#" -gt 0 ] && [ -e "$repository/other_data" ]; then end_provisional_histories || true; fi
}

read_server() {
    server_address='' server_port='' server_start='' sender_timeout=''
    if [ -f "$server_file" ]; then read -r server_address server_port server_start sender_timeout <"$server_file"; fi
    if [ "${HAOP_SERVER:-}" ]; then  # the container of a provisional history serves one start of the server
        read -r server_address server_port server_start sender_timeout <<SERVER
$HAOP_SERVER
SERVER
    fi
    if [ "$server_address" ] && ! is_attached "$server_address"; then server_address='' server_port='' server_start=''; fi
}

# Once Docker has removed the container's network, the default route would lead its address to some other machine.
is_attached() {  # an IPv4 address; starts no program
    IFS=. read -r byte_1 byte_2 byte_3 byte_4 <<ADDRESS
$1
ADDRESS
    if [ "$byte_1" = 127 ]; then return; fi
    while read -r _ route_to route_via _ _ _ _ route_mask _; do
        if [ "$route_via" != 00000000 ] || [ "$route_mask" = 00000000 ]; then continue; fi
        if [ "$(((byte_4 << 24 | byte_3 << 16 | byte_2 << 8 | byte_1) & 0x$route_mask))" = "$((0x$route_to))" ]; then return; fi
    done </proc/net/route
    return 1
}

await_server() {
    until read_server && [ "$server_start" ]; do
        sleep 0.5 4<&- &
        wait "$!"
    done
}

print_server_address() {  # for a connection string; libpq refuses the port 0 without any attempt
    read_server
    printf ' hostaddr=%s port=%s' "${server_address:-127.0.0.1}" "${server_port:-0}"
}

is_examined_server() {  # whether the server has not been started again since haop compared its WAL
    read_server
    if [ "$server_start" ]; then
        started=$(query_primary 'SELECT extract(epoch FROM pg_postmaster_start_time())') || return 1
        if [ "$started" = "$server_start" ]; then return; fi
    fi
    echo 'the container does not run, or is not known to have the data of these backups' >&2
    return 1
}

# Prints the system identifier. If there is WAL, also the last segment that has any, its position, an offset in it, and the
# bytes of its last two pages from that offset on.
wal_end() {
    require_mounted
    require_switched
    if [ ! -f "$repository/system_identifier" ]; then return; fi
    cat "$repository/system_identifier"
    segment_size
    numbered_segments | tail -n 2 | sed '1!G;h;$!d' | while read -r number name; do
        name=${name%.partial}
        file=$(stored_path "$wal/$name.partial" || stored_path "$wal/$name")
        if ! has_page "$file" 0; then continue; fi
        last=0 step=$((size / 16384))
        while [ "$step" -gt 0 ]; do
            if has_page "$file" "$((last + step))"; then last=$((last + step)); fi
            step=$((step / 2))
        done
        first=$((last > 0 ? last - 1 : 0))
        echo "$name $((number * size)) $((first * 8192))"
        print_bytes "$file" "$((first * 8192))" 16384
        break
    done
}

has_page() { case $(print_bytes "$1" "$(($2 * 8192))" 2) in *[1-9a-f]*) ;; *) return 1 ;; esac; }  # a segment, a page's number

print_bytes() {  # a segment, offset, length; in hexadecimal
    case $1 in
        *.zst | *.gz) unpack "$1" 2>/dev/null | tail -c "+$(($2 + 1))" 2>/dev/null | od -An -v -tx1 -N "$3" ;;
        *) od -An -v -tx1 -j "$2" -N "$3" "$1" ;;
    esac
}

# --- The reserve on the disk: see disk_space.

no_room="the disk of $repository is almost full, and the rest is kept free for the database"

has_room() {  # for a segment. Sets room, in bytes
    if [ -z "$unmanaged" ]; then return; fi
    room=$(disk_space "$repository")
    room=$((${room% *} * 1024))
    if [ "$room" -ge "${size:-16777216}" ]; then return; fi
    echo "$no_room" >&2
    return 1
}

# Prints the LSN at which pg_receivewal ends, and is started again. It may use a third of the room: the server writes the
# same WAL, and its tables.
next_check_of_room() {
    from=$(next_position)
    lsn_of "$((${from:-$(position "$written")} + size + room / 3))"
}

# A backup is one file, whose size is not known before. A write beyond the limit fails.
limit_backup_size() {
    has_room 2>/dev/null || refuse "$no_room"
    trap '' XFSZ
    # shellcheck disable=SC3045 # every shell has it
    ulimit -f "$((room * 3 / 4 / 512))"
}
