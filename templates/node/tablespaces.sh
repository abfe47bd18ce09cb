# --- Tablespaces.

# Refuses tablespaces outside the node's own folder: nodes on one machine would write to the same files there, and a
# recreated container would lose them.
refuse_external_tablespaces() {  # node, tablespaces: one line each with name and path
    while read -r space path; do
        case $path in
            '' | "$place"/*) ;;
            *) refuse "the tablespace $space of $1 lies at $path, outside of $place: move its tables to pg_default and drop it, then: haop rebuild $HAOP_NODE" ;;
        esac
    done <<SPACES
$2
SPACES
}

check_tablespaces_of_primary() {  # sets spaces
    spaces=
    if [ "$primary_has_spaces" = f ]; then return; fi
    spaces=$(query_primary "$HAOP_MONITOR_USER" "SELECT spcname, pg_tablespace_location(oid) FROM pg_tablespace
        WHERE pg_tablespace_location(oid) LIKE '/%'") || refuse "$primary stopped answering"
    refuse_external_tablespaces "$primary" "$spaces"
}

own_tablespaces() {  # prints the OID and path of each tablespace of this node
    for link in "$PGDATA"/pg_tblspc/*; do
        if [ ! -L "$link" ]; then continue; fi
        if [ ! -d "$link" ]; then
            refuse "the folder of the tablespace $(basename "$link"), $(readlink "$link"), is missing: its tables are lost on this node; another node may have them: haop failover"
        fi
        printf '%s %s\n' "$(basename "$link")" "$(cd "$link" && pwd -P)"
    done
}
