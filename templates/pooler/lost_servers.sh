# --- Connections to a server that has disappeared from the network.

# Keepalives end only idle connections; the kernel retransmits a query for a quarter of an hour. PgBouncer's tcp_user_timeout
# would end that, but it applies to clients too, and disconnects one that only reads slowly. PgBouncer cannot close a single
# server connection, so all clients of that database have to reconnect.
watch_connections() {
    while sleep 2 && script_is_running; do
        if [ -f "$state/timer" ]; then continue; fi  # RESUME would end the pause of a switchover
        if ! lost=$(unanswered_connections) || [ -z "$lost" ]; then continue; fi
        databases_with "$lost" | while read -r name; do
            log_line WARNING "a server does not answer: disconnect the clients of the database $name"
            console 5 -c "KILL $name" -c "RESUME $name" </dev/null || console 60 -c "RESUME $name" </dev/null || true
        done
    done
}

# Prints LOCALPORT:REMOTEPORT, in hexadecimal, of each established connection with five unanswered retransmissions or
# probes, which take six seconds or more. See Documentation/networking/proc_net_tcp.rst of Linux.
unanswered_connections() {
    cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == "01" && ($7 "" >= "00000005" || $9 >= 5) {
        sub(/.*:/, "", $2); sub(/.*:/, "", $3); printf "%s:%s ", $2, $3 }'
}

databases_with() {  # connections; prints the quoted names of the databases that use one of them
    console 5 -F "$(printf '\t')" -P tuples_only=off -c 'SHOW SERVERS' | awk -F '\t' -v lost="$1" '
        NR == 1 { for (i = 1; i <= NF; i++) column[$i] = i; next }
        index(lost, sprintf("%04X:%04X", $column["local_port"], $column["port"])) && !seen[name = $column["database"]]++ {
            gsub(/"/, "\"\"", name); print "\"" name "\"" }'
}
