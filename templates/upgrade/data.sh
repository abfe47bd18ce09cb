# --- The data of the version that does not run: in postgres-VERSION, sealed so that PostgreSQL refuses to start on them.

# After a dump into the same version, the system identifier of the old data tells the two apart.
aside=$HAOP_VOLUME/postgres-$major${HAOP_IS_NOT:+-restored}

is_of_this_side() {  # data directory
    if [ "$(cat "$1/PG_VERSION" 2>/dev/null)" != "$major" ]; then return 1; fi
    if [ -z "${HAOP_IS:-}${HAOP_IS_NOT:-}" ]; then return; fi
    found=$(control_value "$1" 'Database system identifier')
    [ "$found" ] && [ "$found" = "${HAOP_IS:-$found}" ] && [ "$found" != "${HAOP_IS_NOT:-}" ]
}

set_aside() {
    if ! is_of_this_side "$PGDATA"; then return; fi
    if [ -e "$aside/data" ]; then fail "$aside has data already"; fi
    if [ "$in_container" ] && command -v flock >/dev/null && [ -e "$PGDATA.lock" ]; then
        flock -n "$PGDATA.lock" true || fail "a server runs on $PGDATA"
    fi
    mkdir -p "$aside"
    for name in clone discarded fence fence.why replaced restored; do
        if [ -e "$PGDATA.$name" ]; then rm -rf "$aside/data.$name"; mv "$PGDATA.$name" "$aside/data.$name"; fi
    done
    mv "$PGDATA" "$aside/data"
    echo "include 'FENCED by haop: the cluster runs another version; see docs/upgrades.md'" >>"$aside/data/postgresql.auto.conf"
}

find_data() {
    if ! is_of_this_side "$aside/data" && ! is_of_this_side "$PGDATA"; then echo missing; fi
}

put_back() {
    if [ ! -d "$aside/data" ]; then return; fi
    if [ -e "$PGDATA" ]; then rmdir "$PGDATA" || fail "$PGDATA is not empty"; fi
    sed "/^include 'FENCED by haop/d" "$aside/data/postgresql.auto.conf" >"$aside/settings"
    own "$aside/settings"
    mv "$aside/settings" "$aside/data/postgresql.auto.conf"
    if [ -d "$aside/data.discarded" ] && [ ! -e "$PGDATA.discarded" ]; then mv "$aside/data.discarded" "$PGDATA.discarded"; fi
    record_identity "$aside/data"
    make_node_data "$aside/data"
    rm -rf "$aside"
}

# The standbys replay this, so it must not change the limits of which the control file has a copy.
readmit() {  # haop's superuser
    case $(control_value "$PGDATA" 'Database cluster state') in *' archive '* | *' in recovery') return ;; esac  # it has run since
    # A node of the other image has taken over the whole volume, perhaps for another number of the user postgres.
    if [ "$in_container" ]; then find "$HAOP_VOLUME" ! -user postgres -exec chown -h postgres:postgres {} +; fi
    rm -f "$PGDATA/standby.signal"
    cat "$HAOP_SECRETS/superuser_password" >"$private/password"
    "${bin}pg_controldata" -D "$PGDATA" | awk -F ': *' '
        sub(/ setting$/, "", $1) { sub(/xacts$/, "transactions", $1); sub(/xact$/, "transaction", $1); print $1 " = " $2 }' >"$private/conf"
    "${bin}postgres" --describe-config | awk '$1 ~ /^max_(replication_slots|active_replication_origins)$/ { print $1 " = 1000" }' >>"$private/conf"
    own "$private/password" "$private/conf"
    runner=as_postgres
    prepare_older_data "$PGDATA" "$1" "$private/password" -c "config_file=$private/conf" 2>"$private/why" ||
        fail 'the old data cannot be opened' "$private/why"
}

record_identity() {  # data directory: nodes refuse data with another system identifier
    if [ -z "$HAOP_CLUSTER" ]; then return; fi  # Patroni has it in etcd
    control_value "$1" 'Database system identifier' >"$HAOP_CLUSTER/system_identifier.new"
    if [ ! -s "$HAOP_CLUSTER/system_identifier.new" ]; then fail "the control file of $1 cannot be read"; fi
    own "$HAOP_CLUSTER/system_identifier.new"
    flush "$HAOP_CLUSTER"
    mv "$HAOP_CLUSTER/system_identifier.new" "$HAOP_CLUSTER/system_identifier"
    sync "$HAOP_CLUSTER"  # only the rename: writes are stopped, and a flush of a busy disk takes long
}

make_node_data() {  # data directory
    if [ ! -d "${PGDATA%/*}" ]; then mkdir -p "${PGDATA%/*}"; own "${PGDATA%/*}"; fi
    flush "$1"
    mv "$1" "$PGDATA"
    flush "$PGDATA"
}

discard() { rm -rf "$work" ${1:+"$HAOP_VOLUME/$1"}; }  # a folder of data that were set aside
