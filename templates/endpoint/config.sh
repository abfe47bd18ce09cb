# --- HAProxy's configuration.

# The servers see only the endpoint's address, so the endpoint enforces the address rules of pg_hba.conf.
# sources.lua judges the other clients.
allowed_sources() {
    echo "127.0.0.0/8 $HAOP_ALLOW"
    if [ -z "$in_container" ] || [ "${HAOP_ON_HOST:-}" ]; then return; fi
    # The networks of this container, like "samenet" in pg_hba.conf. The kernel prints the lowest byte first.
    while read -r _ network gateway _ _ _ _ mask _; do
        if [ "$gateway" = 00000000 ] && [ "$mask" != 00000000 ]; then echo "$(dotted "$network")/$(dotted "$mask")"; fi
    done </proc/net/route
}

dotted() { echo "$((0x$1 & 255)).$((0x$1 >> 8 & 255)).$((0x$1 >> 16 & 255)).$((0x$1 >> 24))"; }

mutual_tls() { echo "ssl crt $HAOP_SECRETS/client.pem ca-file $HAOP_SECRETS/ca.crt verify required no-ssl-reuse"; }

# It sends the requests of leader.lua to the address that they name.
relay() {
    cat <<CONFIG
listen relay
    mode tcp
    bind unix@$HAOP_STATE/relay-$HAOP_PORT accept-proxy
    retries 0
    timeout connect 1s
    timeout client 5s
    timeout server 5s
    server peer 0.0.0.0 $(mutual_tls)
CONFIG
}

binds() {
    for port in $HAOP_PORT ${HAOP_SECOND_PORT:-}; do
        for address in $HAOP_BIND; do echo "    bind $address:$port"; done
        if [ -w "${HAOP_SOCKET:-}" ]; then echo "    bind unix@$HAOP_SOCKET/.s.PGSQL.$port mode 666"; fi
    done
}

configure() {
    # Another host takes longer to answer, and a tunnel needs a handshake.
    if [ "${HAOP_LEADER_KEY:-}" ]; then connect=1s retries=10; else connect=50ms retries=200; fi
    cat <<CONFIG
global
    maxconn $HAOP_CONNECTIONS
    no strict-limits
    noreuseport
    nbthread 1
    lua-load follow.lua
    # HAProxy's HTTP client is not used, but would keep the system's CA certificates in memory.
    ${in_container:+httpclient.ssl.verify none}

listen nodes
    mode tcp
$(binds)
    # Clients of the socket have no address, which "0.0.0.0/0" does not match.
    acl admitted src $(allowed_sources | tr '\n' ' ')
    tcp-request inspect-delay $((HAOP_WAIT + 5))s
    tcp-request content reject if { src 0.0.0.0/0 } !admitted !{ lua.is_admitted -m bool }
    tcp-request content lua.await_server
    tcp-request content reject unless { var(txn.has_server) -m found }
    # No limit for idle sessions. Keepalives find dead clients, as in postgresql.conf.
    option clitcpka
    clitcpka-idle 30s
    clitcpka-intvl 5s
    clitcpka-cnt 4
    option srvtcpka
    # A connection may be admitted just before its server is detected as down. It is retried after this time, and then
    # returns to this listener to wait.
    timeout connect $connect
    retries $retries
    option redispatch 1
    server-template node 64 127.0.0.1:$HAOP_PORT disabled ${HAOP_TUNNEL_OFFSET:+$(mutual_tls)}
    server wait 127.0.0.1:$HAOP_PORT backup

${HAOP_LEADER_KEY:+$(relay)}
CONFIG
}
