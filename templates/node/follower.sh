# --- With [follow]: whether this cluster takes the writes, or follows the one on the other machine.

ask_link() {  # it refuses each login, with the role as the reason
    "$(find_psql)" -Xw -d "host=$link port=5433 user=role dbname=role sslmode=disable gssencmode=disable connect_timeout=2" \
        -c '' 2>&1 | sed -n 's/.*haop: role \([a-z]*\).*/\1/p'
}

# Sets link_role: source, follower, fenced, or unknown. The link of a source first waits for the other machine, which may
# have been promoted meanwhile. A broken link must not keep the cluster down, so then the last answer holds.
learn_role() {
    if [ -z "$link" ]; then rm -f "$HAOP_CLUSTER/role"; link_role=source; return; fi
    patience=$(($(date +%s) + 30))
    while link_role=$(ask_link); [ "${link_role:-undecided}" = undecided ]; do
        if [ "$(date +%s)" -ge "$patience" ]; then
            link_role=$(cat "$HAOP_CLUSTER/role" 2>/dev/null || true) link_role=${link_role:-unknown}
            log_line WARNING "the service link does not answer; the last known role is $link_role"
            return
        fi
        sleep 0.2
    done
    if [ "$link_role" != "$(cat "$HAOP_CLUSTER/role" 2>/dev/null)" ]; then
        { echo "$link_role" >"$HAOP_CLUSTER/role" && sync "$HAOP_CLUSTER/role"; } || true
    fi
}

override() {  # data directory, name, value: until a promotion; see restore_settings
    former=$(sed -n "s/^$2 *= *//p" "$1/postgresql.auto.conf" | tail -n 1)
    if [ -z "$former" ]; then former="''"; fi
    printf "haop.before_%s = %s\n%s = '%s'\n" "$2" "$former" "$2" "$3" >>"$1/postgresql.auto.conf"
}

# A query here must not keep dead rows on the other machine, and that must not be asked ten times a second.
spare_source() {  # data directory
    override "$1" hot_standby_feedback off
    override "$1" wal_retrieve_retry_interval 500ms
    if [ "$major" -ge 17 ]; then override "$1" sync_replication_slots off; fi
}

# A standby fetches the history files of timelines that it cannot follow, as after a restore of the source, and would
# not start with them. It fetches the others again.
remove_unfollowed_histories() {
    for later in $(find "$PGDATA/pg_wal/" -maxdepth 1 -name '*.history' | sed 's|.*/||; s|[.]history$||' | sort -r); do
        if [ "$((0x$later))" -le "$(replayed_timeline)" ] || [ "$(find "$PGDATA/pg_wal/" -maxdepth 1 -name "$later????????????????")" ]; then
            return
        fi
        rm -f "$PGDATA/pg_wal/$later.history" "$PGDATA/pg_wal/archive_status/$later".history.*
    done
}

# It starts whatever has become of the source: its data may be all that is left.
prepare_follower() {
    if [ ! -f "$PGDATA/standby.signal" ]; then refuse "this node was primary, but the other machine takes the writes: haop up"; fi
    remove_unfollowed_histories
    primary_host=$link primary_port=5432
    follow "$PGDATA"
    rm -f "$fence"
    raise_settings "$PGDATA"
    log_decision follow "the other machine$raised_note"
}

learn_role
case $link_role in
    fenced) refuse "fenced: the other machine has taken the writes over: haop status" ;;
    follower)
        if [ "$HAOP_NODE" != "$first" ]; then refuse "this cluster follows the other machine, with $first alone"; fi
        nodes="source $link 5432" slot=haop_follower client_name=haop_follower connect_seconds=10
        ;;
esac
