# --- The data of the version that does not run: in postgres-VERSION, sealed so that PostgreSQL refuses to start on them.

aside=$HAOP_VOLUME/postgres-$major

set_aside() {
    if [ "$(cat "$PGDATA/PG_VERSION" 2>/dev/null)" != "$major" ]; then return; fi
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
    if ! grep -qsx "$major" "$aside/data/PG_VERSION" "$PGDATA/PG_VERSION"; then echo missing; fi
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

discard() { rm -rf "$work" ${1:+"$HAOP_VOLUME/postgres-$1"}; }  # version
