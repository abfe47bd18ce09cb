# --- Connections to a server that has disappeared from the network.

# Keepalives end only idle connections; the kernel retransmits a query for a quarter of an hour. PgBouncer's tcp_user_timeout
# would end that, but it applies to clients too, and disconnects one that only reads slowly. PgBouncer cannot close a single
# server connection, so all clients of that database have to reconnect.
watch_connections() {
    while sleep 2 && script_is_running; do
        if [ -f "$state/timer" ]; then continue; fi  # RESUME would end the pause of a switchover
        # The second file is missing without IPv6.
        lost=$(cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | unanswered_connections) || continue
        if [ -z "$lost" ]; then continue; fi
        databases_with "$lost" | while read -r name; do disconnect_clients "$name" </dev/null; done
    done
}

# Reads the kernel's table of sockets (Documentation/networking/proc_net_tcp.rst of Linux): an image need not have ss.
# Prints LOCALPORT:REMOTEPORT, in hexadecimal, of each established connection with five unanswered retransmissions or
# probes, which take six seconds or more.
unanswered_connections() {
    awk '
        function port(address) { return substr(address, index(address, ":") + 1) }
        {
            local_address = $2; remote_address = $3; state = $4; retransmissions = $7; probes = $9
            is_established = (state == "01")
            is_unanswered = (retransmissions !~ /^0*[0-4]$/ || probes >= 5)  # the first is hexadecimal
            if (is_established && is_unanswered) print port(local_address) ":" port(remote_address)
        }'
}

databases_with() {  # connections; prints the quoted names of the databases that use one of them
    show SERVERS 'local_port port database' | while IFS=$(printf '\t') read -r local_port remote_port name; do
        connection=$(printf '%04X:%04X' "$local_port" "$remote_port")
        case $1 in *"$connection"*) printf '%s\n' "$name" ;; esac
    done | sort -u | sed 's/"/""/g; s/.*/"&"/'
}

disconnect_clients() {  # the quoted name of a database; KILL also pauses it
    log_line WARNING "a server does not answer: disconnect the clients of the database $1"
    if console 5 -c "KILL $1" -c "RESUME $1" || console 60 -c "RESUME $1"; then return; fi
    log_line WARNING "the database $1 may stay paused; if its clients wait, restart the pooler"
}
