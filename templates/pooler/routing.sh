# --- The role of each node, and the node that gets the writes or the reads.

conninfo() {  # host, port
    printf '%s' "host=$1 port=$2 user=haop_pooler passfile=$(quoted "$state/passfile") dbname=$HAOP_DATABASE" \
        " application_name=pooler connect_timeout=2$(verified)"
}

query() { timeout 10 "${bin}psql" -XAtqw -v ON_ERROR_STOP=1 -d "$@" 2>/dev/null; }  # connection string, arguments of psql

primary() { cat "$state"/primary-* 2>/dev/null | sed 's/host=//; s/port=//; q'; }  # its host and port, if there is one

query_primary() { place=$(primary) && [ "$place" ] && query "$(conninfo "${place% *}" "${place#* }")" "$@"; }

# Ask a node what it is: the timeline of a primary, "standby" while it receives WAL, else "alone". It answers once it is no
# longer what it was, or after 5 s: a server that hangs accepts connections and says nothing. Each COMMIT lets vacuum go on.
ask() {  # connection string; whether it was in recovery
    query "$1" -c "DO \$\$BEGIN FOR i IN 1..100 LOOP
        EXIT WHEN pg_is_in_recovery() IS DISTINCT FROM $2; PERFORM pg_sleep(0.05); COMMIT; END LOOP; END\$\$" \
        -c "SELECT CASE WHEN NOT pg_is_in_recovery() THEN left(pg_walfile_name(pg_current_wal_lsn()), 8)
            WHEN EXISTS (SELECT FROM pg_stat_wal_receiver) THEN 'standby' ELSE 'alone' END"
}

follow() {  # host, port
    node=$(conninfo "$1" "$2")
    was=NULL answer=
    while is_running; do
        before=$answer
        answer=$(ask "$node" "$was") || answer=
        case $answer in
            standby) was=true; offer "$1" "$2" || true ;;
            # Every standby is alone for a moment before its promotion: keep its readers, and ask again at once.
            alone) was=true; if [ "$before" = alone ]; then withdraw "$1" "$2"; fi ;;
            ?*) if { [ "$was" = false ] && ! leads_to_standby; } || point "$1" "$2" "$answer"; then was=false; else sleep 1; fi ;;
            *) was=NULL; rm -f "$state/primary-$1-$2"; withdraw "$1" "$2"; sleep 1 ;;
        esac
    done
}

# Whether the node that gets the writes follows another by now: it had been promoted by mistake, and its timeline is void.
leads_to_standby() {
    led=$(sed 's/.* = //; s/ auth_user=.*//; q' "$state/writes")  # first: a node is no standby any more when it gets them
    cat "$state"/standby-* 2>/dev/null | grep -qxF "$led"
}

point() {  # host, port, its timeline: that of a former primary is older; fails if it has to be repeated
    if [ "$((0x$3))" -lt "$((0x$(cat "$state/timeline" 2>/dev/null || echo 0)))" ] && ! leads_to_standby; then return; fi
    rm -f "$state"/primary-* "$state/standby-$1-$2"
    echo "$3" >"$state/timeline" || return 1
    printf '%s\n' "$HAOP_DATABASE = host=$1 port=$2$lookup" "* = host=$1 port=$2$lookup" >"$state/writes.new" &&
        mv "$state/writes.new" "$state/writes" || return 1
    say LOG "send clients to $1:$2"
    reload
    resume || return 1
    echo "host=$1 port=$2" >"$state/primary-$1-$2" || return 1
    read_from
}

offer() { { [ -s "$state/standby-$1-$2" ] || echo "host=$1 port=$2" >"$state/standby-$1-$2"; } && read_from; }

withdraw() {
    if [ ! -f "$state/standby-$1-$2" ]; then return; fi
    rm -f "$state/standby-$1-$2"
    read_from
}

# Reads go to a standby that receives WAL, or else to the primary; while there is neither, they stay where they are.
# Several loops may do this at once: each looks again.
read_from() {
    while place=$(cat "$state"/standby-* "$state"/primary-* 2>/dev/null | head -n 1) && [ "$place" ]; do
        line="${HAOP_DATABASE}_read = $place dbname=$HAOP_DATABASE$lookup"
        if [ "$line" = "$(cat "$state/reads")" ]; then return; fi
        new=$(mktemp "$state/new.XXXXXX") || return 1
        if ! echo "$line" >"$new" || ! mv "$new" "$state/reads"; then
            rm -f "$new"
            return 1
        fi
        reload
    done
}
