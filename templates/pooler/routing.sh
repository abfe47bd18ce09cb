# --- The role of each node, and the node that gets the writes or the reads.

conninfo() {  # host, port
    printf '%s' "host=$1 port=$2 user=haop_pooler passfile=$(quoted "$state/passfile")" \
        " application_name=pooler connect_timeout=2$(auth_options)"
}

psql_runner='timeout 10' fallback_database=${HAOP_DATABASE:-}  # an earlier release has the pooler's function there
query() { maintenance_psql "$@" -v ON_ERROR_STOP=1 2>/dev/null; }  # connection string, arguments of psql

primary_address() { cat "$state"/primary-* 2>/dev/null | sed 's/host=//; s/port=//; q'; }  # host and port; nothing without a primary

query_primary() { place=$(primary_address) && [ "$place" ] && query "$(conninfo "${place% *}" "${place#* }")" "$@"; }

# Prints the words of role_expression, whether a primary has locked_databases, and the session's database. The query
# returns at a fence, at such a lock, when the recovery state changes, or after 5 s, so that a hung server causes a timeout.
# Each COMMIT releases the snapshot, which would block vacuum. A primary becomes a standby only by a restart, which ends
# the session. Data of an earlier release lack the grant for fence_test until `haop up`; clients need a route meanwhile.
await_role() {  # connection string; whether it was in recovery
    if [ "$2" = false ]; then rounds=5 pause=1 has_lock="EXISTS ($locked_databases)"; else rounds=100 pause=0.05 has_lock=false; fi
    query "$1" -F ' ' -c "DO \$\$DECLARE
            may_test boolean := has_function_privilege('pg_stat_file(text, boolean)', 'EXECUTE');
            is_fenced boolean := false;
        BEGIN
            FOR i IN 1..$rounds LOOP
                IF may_test THEN is_fenced := $(fence_test); END IF;
                EXIT WHEN is_fenced OR pg_is_in_recovery() IS DISTINCT FROM $2;
                PERFORM pg_sleep($pause);
                COMMIT;
                EXIT WHEN $has_lock;
            END LOOP;
            PERFORM set_config('haop.is_fenced', is_fenced::text, false);
        END\$\$" \
        -c "SELECT $(role_expression "current_setting('haop.is_fenced')::boolean"), $has_lock, current_database()"
}

watch_node() {  # host, port
    node=$(conninfo "$1" "$2")
    was=NULL role='' database=
    while script_is_running; do
        before=$role former_database=$database
        report=$(await_role "$node" "$was") || report=
        read -r role timeline _ is_locked database <<REPORT
$report
REPORT
        if [ "$is_locked" = t ]; then close_idle_servers || true; fi
        if [ "$database" != "$former_database" ]; then was=NULL; fi  # write the routes again
        case $role in
            standby) was=true; add_standby "$1" "$2" || true ;;
            # Every standby loses its WAL receiver just before its promotion: keep its readers, and query again at once.
            alone) was=true; if [ "$before" = alone ]; then remove_standby "$1" "$2"; fi ;;
            primary)
                # The loop of a fenced node may have closed the route just when this one wrote it.
                if [ "$was" = false ] && ! writes_go_to_standby && ! leads_to writes "$nowhere"; then continue; fi
                if route_writes "$1" "$2" "$timeline" "$database"; then was=false; else sleep 1; fi
                ;;
            closed) was=NULL; remove_standby "$1" "$2"; sleep 0.1 ;;
            fenced) was=NULL; close_routes "$1" "$2" || true; sleep 1 ;;
            *) was=NULL; rm -f "$state/primary-$1-$2"; remove_standby "$1" "$2"; sleep 1 ;;
        esac
    done
}

# Whether the node that last got the writes has become a standby: it was promoted by mistake, and its timeline is abandoned.
writes_go_to_standby() {
    led=$(cat "$state/writer" 2>/dev/null) || return 1  # read first: a node is removed from the standbys before it gets the writes
    cat "$state"/standby-* 2>/dev/null | grep -qxF "$led"
}

# No server listens there, so clients fare as with one that is down. Without a route they would get "no such database".
nowhere='host=/dev/null port=5432'

leads_to() { grep -qwF "$2" "$state/$1"; }  # writes or reads; host=HOST port=PORT

close_routes() {  # host, port; sends no further transaction to that node
    rm -f "$state/primary-$1-$2" "$state/standby-$1-$2"
    route_reads || return 1
    for kind in writes reads; do
        if ! leads_to "$kind" "host=$1 port=$2"; then continue; fi
        new=$state/closed-$1-$2
        sed "s|host=$1 port=$2|$nowhere|" "$state/$kind" >"$new" && mv "$new" "$state/$kind" || return 1
        log_line WARNING "$1:$2 is fenced: send no $kind there"
        reload
    done
    route_reads  # another loop may have found a node meanwhile
}

route_writes() {  # host, port, timeline, database of auth_query; ignores a former primary on an older timeline; fails if it must be retried
    if [ "$((0x$3))" -lt "$((0x$(cat "$state/timeline" 2>/dev/null || echo 0)))" ] && ! writes_go_to_standby; then return; fi
    rm -f "$state"/primary-* "$state/standby-$1-$2"
    echo "$3" >"$state/timeline" || return 1
    echo "host=$1 port=$2" >"$state/writer" || return 1
    printf '%s\n' "$HAOP_DATABASE = host=$1 port=$2$lookup" "* = host=$1 port=$2$lookup" \
        "haop_maintenance = host=$1 port=$2 dbname=$4" >"$state/writes.new" &&
        mv "$state/writes.new" "$state/writes" || return 1
    log_line LOG "send clients to $1:$2"
    reload
    resume || return 1
    echo "host=$1 port=$2" >"$state/primary-$1-$2" || return 1
    route_reads
}

forget() { rm -f "$state/timeline"; }

add_standby() { { [ -s "$state/standby-$1-$2" ] || echo "host=$1 port=$2" >"$state/standby-$1-$2"; } && route_reads; }

remove_standby() {
    if [ ! -f "$state/standby-$1-$2" ]; then return; fi
    rm -f "$state/standby-$1-$2"
    route_reads
}

# Reads go to a standby that receives WAL, or else to the primary; while there is neither, the route stays.
# Several loops may run this concurrently, so each checks the result again.
route_reads() {
    while place=$(cat "$state"/standby-* "$state"/primary-* 2>/dev/null | head -n 1) && [ "$place" ]; do
        routes=$(sed "s/.*/&_read = $place dbname=&$lookup/" "$HAOP_SECRETS/databases")
        if [ "$routes" = "$(cat "$state/reads")" ]; then return; fi
        new=$(mktemp "$state/new.XXXXXX") || return 1
        if ! echo "$routes" >"$new" || ! mv "$new" "$state/reads"; then
            rm -f "$new"
            return 1
        fi
        reload
    done
}
